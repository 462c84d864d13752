- name: Issue the log server's mTLS certificate
  ansible.builtin.include_role:
    name: base
    tasks_from: certificate
  vars: &certificate
    base_ca_file: "{{ log_shipper_secrets.ca_file }}"
    base_ca_key_file: "{{ log_shipper_secrets.ca_key_file }}"
    base_certificate_folder: /etc/thems-monitor
    base_certificate_group: root
    base_certificate_names: [logs]
    base_certificate_files:
      authority: ca.pem
      certificate: logs.pem
      key: logs.pem.key

# The old CA's key would allow forging entries for any VM. VMs that still have an old certificate buffer their
# entries until they get a new one.
- name: Drop the old CA
  ansible.builtin.include_role:
    name: base
    tasks_from: drop-old-ca
  vars: *certificate

- name: Reload HAProxy for new certificates, or after an interrupted play # noqa: command-instead-of-module (it may not run yet)
  ansible.builtin.command: systemctl try-reload-or-restart haproxy.service
  changed_when: true
  when: (base_request.stdout ~ base_only.stdout | default('')) | length > 0 or thems_earlier.changed | default(false)

# VMs that recorded a different time, such as the previous log server's, resend their spool files.
- name: Record the time of the first start
  ansible.builtin.shell:
    cmd: date +%s > {{ monitor_crash_time_file }}
    creates: "{{ monitor_crash_time_file }}"

- name: Configure HAProxy
  ansible.builtin.template:
    src: haproxy.cfg.j2
    dest: /etc/haproxy/haproxy.cfg
    mode: "0644"
    validate: haproxy -c -q -f %s
  notify: Reload the log server's HAProxy

- name: Configure the log server's VIP
  ansible.builtin.import_role:
    name: vrrp
    tasks_from: converge
  vars:
    vrrp_name: logs
    vrrp_check: /usr/local/sbin/thems-http-200 {{ monitor_health_port }} {{ monitor_health_path }}

- name: Configure the Zabbix accounts
  ansible.builtin.include_role:
    name: zabbix_server
    tasks_from: converge
  when: zabbix_server_database_mib is defined

- name: Configure the Telegram notifier
  ansible.builtin.include_role:
    name: telegram_alerts
    tasks_from: converge
  when: telegram_alerts_chat is defined

- name: Configure the shop check
  ansible.builtin.include_role:
    name: shop_check
    tasks_from: converge
  when: shop_check_settings is defined
