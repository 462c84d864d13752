- name: Install HAProxy for mTLS and GoAccess for traffic reports
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [haproxy, openssl, curl, goaccess, tzdata]

- name: Create the VictoriaLogs user
  ansible.builtin.user:
    name: victoria-logs
    system: true
    home: /var/lib/victoria-logs
    create_home: false
    shell: /usr/sbin/nologin

- name: Create the certificate directory, readable only by the HAProxy master
  ansible.builtin.file:
    path: /etc/thems-monitor
    state: directory
    mode: "0700"

- name: Install VictoriaLogs
  ansible.builtin.copy:
    src: "{{ monitor_programs }}/victoria-logs"
    dest: /usr/local/bin/victoria-logs
    mode: "0755"
  notify: Restart VictoriaLogs

- name: Install thems-logs (log backup and restore)
  ansible.builtin.copy:
    src: copies.sh
    dest: /usr/local/sbin/thems-logs
    mode: "0755"

- name: Install the VictoriaLogs unit
  ansible.builtin.template:
    src: victoria-logs.service.j2
    dest: /etc/systemd/system/victoria-logs.service
    mode: "0644"
  notify: Restart VictoriaLogs

- name: Install keepalived
  ansible.builtin.include_role:
    name: vrrp

- name: Keep VictoriaLogs and HAProxy running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: victoria-logs.service
        probe: http://127.0.0.1:9428/health
        hung_s: 60
      - unit: haproxy.service
        probe: http://127.0.0.1:{{ monitor_health_port }}{{ monitor_health_path }}
    base_seal_commands: rm -rf /var/lib/victoria-logs/* /etc/thems-monitor/*

- name: Install the Zabbix server
  ansible.builtin.include_role:
    name: zabbix_server
  when: zabbix_server_database_mib is defined

- name: Install the Telegram notifier
  ansible.builtin.include_role:
    name: telegram_alerts
  when: telegram_alerts_chat is defined

- name: Install the shop check
  ansible.builtin.include_role:
    name: shop_check
  when: shop_check_settings is defined
