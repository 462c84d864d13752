# Tools that operators and the other roles rely on. Debian's cloud image lacks logrotate and rsyslog.
base_packages: [ca-certificates, curl, iproute2, logrotate, procps, python3, rsyslog, sudo]
base_time_zone: Etc/UTC
# Shell commands that remove a role's per-VM state when a template is sealed.
base_seal_commands: ""
# The handler that files.yml notifies, if any.
base_files_notify: []
# The directory in which tasks note the changes that are not loaded yet (tasks/begin.yml). "": the play has none.
base_pending: "{{ thems_pending | default('') }}"
# Subject alternative names besides the VM's name and IP.
base_certificate_names: []
base_certificate_ips: []
# File names for certificate.yml, and the validity in days. A certificate with fewer than base_certificate_left_days
# is renewed; that must exceed the threshold at which the jobs plan a renewal (MTLS_RENEW_BEFORE_S).
base_certificate_files:
  authority: ca.pem
  certificate: certificate.pem
  key: key.pem
base_certificate_days: 825
base_certificate_links: /var/lib/thems/certificates
# The command that makes running services load changed certificates. "": they do so automatically.
base_certificate_load: ""
# On how many VMs it may run at once (0: all), and the seconds until services present a new certificate.
base_certificate_load_at_once: 0
base_certificate_seen_s: 0
base_certificate_left_days: 280
