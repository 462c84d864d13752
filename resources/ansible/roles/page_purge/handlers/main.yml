- name: Restart thems-purge
  ansible.builtin.systemd_service:
    name: thems-purge
    state: restarted
    daemon_reload: true
  listen: Resume the bake
