- name: Restart the HAProxy single-writer guard
  ansible.builtin.systemd_service:
    name: thems-balancer-watch
    state: restarted
    daemon_reload: true

- name: Restart the ProxySQL single-writer guard
  ansible.builtin.systemd_service:
    name: thems-proxysql-watch
    state: restarted
    daemon_reload: true
