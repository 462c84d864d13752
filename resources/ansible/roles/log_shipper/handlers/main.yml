# Nothing is shipped during a template build or without a certificate. The systemd module would start the services.
- name: Restart the log collector # noqa: command-instead-of-module
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart rsyslog.service thems-logs.service
  changed_when: true
  listen: Resume the bake

- name: Restart the log shipper # noqa: command-instead-of-module
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart thems-ship.service
  changed_when: true
  listen: Resume the bake
