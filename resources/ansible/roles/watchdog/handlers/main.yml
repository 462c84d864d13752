- name: Restart the watchdog # noqa: command-instead-of-module (the module would start it during a template build)
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart thems-watch.service
  changed_when: true
  listen: Resume the bake
