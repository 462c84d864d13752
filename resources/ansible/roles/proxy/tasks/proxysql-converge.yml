# For admin and client sessions. ProxySQL expects these three file names, and does not start if only some exist.
# A running ProxySQL loads a new certificate when the jobs check it (PROXYSQL RELOAD TLS).
- name: Issue ProxySQL's certificate
  ansible.builtin.import_role:
    name: base
    tasks_from: certificate
  vars:
    base_ca_file: "{{ database_secrets.ca_file }}"
    base_ca_key_file: "{{ database_secrets.ca_key_file }}"
    base_certificate_folder: "{{ proxy_folder }}"
    base_certificate_group: proxysql
    base_certificate_ips: ["{{ proxy_vrrp_address }}"]
    base_certificate_files:
      authority: proxysql-ca.pem
      certificate: proxysql-cert.pem
      key: proxysql-key.pem

# ProxySQL reads this file at startup only if proxysql.db does not exist. The passwords are written here, so that
# VM templates never contain them.
- name: Write ProxySQL's settings and accounts
  ansible.builtin.import_role:
    name: base
    tasks_from: files
  vars:
    base_files:
      - path: /etc/proxysql.cnf
        text: "{{ lookup('template', 'proxysql.cnf.j2') }}"
        group: proxysql
        mode: 640

- name: Run ProxySQL
  ansible.builtin.systemd_service:
    name: proxysql
    state: started
    daemon_reload: true

# shop-ca.pem then tells the jobs with which CA web servers can verify this proxy.
- name: Load and save the settings in the running ProxySQL
  ansible.builtin.shell: |
    set -eu
    thems-proxysql configure
    cp {{ proxy_folder }}/proxysql-ca.pem.new /var/lib/thems/shop-ca.pem.new
    sync /var/lib/thems/shop-ca.pem.new
    mv /var/lib/thems/shop-ca.pem.new /var/lib/thems/shop-ca.pem
    sync /var/lib/thems
  changed_when: false
