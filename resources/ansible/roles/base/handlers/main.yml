- name: Reload sshd
  ansible.builtin.systemd_service:
    name: ssh
    state: reloaded
  listen: Resume the bake

- name: Restart journald
  ansible.builtin.systemd_service:
    name: systemd-journald
    state: restarted
  listen: Resume the bake

- name: Restart thems-heal # noqa: command-instead-of-module (it does not run in a template)
  ansible.builtin.command: systemctl try-restart thems-heal.service
  changed_when: true
  listen: Resume the bake
