- name: Write the Zabbix account credentials and the notifier's API token
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files_notify: Update the Zabbix accounts
    base_files:
      - path: /etc/thems-zabbix/accounts.json
        mode: "600"
        text: "{{ zabbix_server_accounts | to_json }}\n"
      - path: /etc/thems-zabbix/sender-token
        mode: "600"
        text: "{{ zabbix_server_accounts.sender_token }}\n"
