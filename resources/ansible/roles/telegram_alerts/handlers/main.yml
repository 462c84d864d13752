- name: Restart the Telegram notifier # noqa: command-instead-of-module (the module would start it during a template build)
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart thems-alerts.service
  changed_when: true
  listen: Resume the bake
