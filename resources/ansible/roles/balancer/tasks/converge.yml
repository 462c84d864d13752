- name: Install the public TLS certificate
  ansible.builtin.copy:
    src: "{{ balancer_secrets.certificate_file }}"
    dest: "{{ balancer_certificates }}/shop.pem"
    mode: "0600"
  no_log: true
  diff: false
  when: balancer_secrets is defined
  notify: Reload HAProxy for the TLS certificate

- name: Check for a TLS certificate
  ansible.builtin.stat:
    path: "{{ balancer_certificates }}/shop.pem"
    get_checksum: false
    get_mime: false
  register: balancer_certificate
  when: balancer_https_port | int > 0

- name: Enable the HTTPS redirect if there is a certificate
  ansible.builtin.copy:
    content: "https\n"
    dest: "{{ balancer_https_flag_file }}"
    mode: "0644"
  when: balancer_certificate.stat.exists | default(false)
  notify: Reload HAProxy for the TLS certificate

- name: Install the digest of the staging sites' Authorization header
  ansible.builtin.copy:
    content: "{{ ('Basic ' ~ ('staging:' ~ balancer_staging_password) | b64encode) | hash('sha256') }}\n"
    dest: "{{ balancer_staging_login_file }}"
    mode: "0600"
  no_log: true
  diff: false
  when: balancer_staging_sites | length > 0
  notify: Reload HAProxy for the staging password

- name: Install the CAs of object storage
  ansible.builtin.import_tasks: store-ca.yml

- name: Reload HAProxy after an interrupted play, which may have installed these files
  ansible.builtin.debug:
    msg: An earlier play was interrupted.
  changed_when: true
  when: thems_earlier.changed | default(false) # noqa: no-handler
  notify: Reload HAProxy for the TLS certificate

- name: Configure VIP failover
  ansible.builtin.import_role:
    name: vrrp
    tasks_from: converge
  vars:
    vrrp_name: shop
    vrrp_check: /usr/local/sbin/thems-http-200 {{ balancer_health_port }} {{ balancer_health_path }}

- name: Configure the watchdog
  ansible.builtin.include_role:
    name: watchdog
    tasks_from: converge
  when: watchdog_monitor is defined
