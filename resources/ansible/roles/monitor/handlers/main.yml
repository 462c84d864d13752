- name: Restart VictoriaLogs # noqa: command-instead-of-module (it would start it on a template)
  ansible.builtin.shell: |
    systemctl daemon-reload
    systemctl try-restart victoria-logs.service
  changed_when: true
  listen: Resume the bake

- name: Reload the log server's HAProxy # noqa: command-instead-of-module (it would start it on a template)
  ansible.builtin.command: systemctl try-reload-or-restart haproxy.service
  changed_when: true
