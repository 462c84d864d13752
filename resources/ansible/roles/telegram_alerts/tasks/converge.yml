- name: Write the notifier's settings and bot token
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files_notify: Restart the Telegram notifier
    base_files:
      - path: /etc/thems-alerts/settings.json
        mode: "644"
        text: "{{ lookup('ansible.builtin.template', 'settings.json.j2') }}"
      - path: /etc/thems-alerts/token
        mode: "600"
        text: "{{ lookup('ansible.builtin.file', telegram_alerts_secrets.token_file) }}\n"

- name: Write the credentials for an existing Zabbix server
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files_notify: Restart the Telegram notifier
    base_files:
      - path: /etc/thems-alerts/zabbix-token
        mode: "600"
        text: "{{ telegram_alerts_zabbix_token }}\n"
      - path: /etc/thems-alerts/authority.pem
        mode: "644"
        text: "{{ telegram_alerts_zabbix_ca if 'zabbix_ca_file' in telegram_alerts_secrets else '' }}\n"
  when: "'zabbix_token_file' in telegram_alerts_secrets"
