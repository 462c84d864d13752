- name: Restart Zabbix # noqa: command-instead-of-module (it would start it on a template)
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart mariadb.service zabbix-server.service thems-zabbix-php.service thems-zabbix-page.service
  changed_when: true
  listen: Resume the bake

- name: Update the Zabbix accounts # noqa: command-instead-of-module (it would start it on a template)
  ansible.builtin.command: systemctl try-restart thems-zabbix-accounts.service
  changed_when: true
