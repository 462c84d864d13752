- name: Reload HAProxy
  ansible.builtin.systemd_service:
    name: haproxy
    state: reloaded
    daemon_reload: true
  listen: Resume the bake
