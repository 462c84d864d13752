- name: Restart the Zabbix agent # noqa: command-instead-of-module (the module would start it during a template build)
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart zabbix-agent2.service
  changed_when: true
  listen: Resume the bake
