- name: Restart the HAProxy single-writer guard
  ansible.builtin.systemd_service:
    name: thems-balancer-watch
    state: restarted
    daemon_reload: true
  when: proxy_flavour == 'haproxy'
  listen: Resume the bake

- name: Restart the ProxySQL single-writer guard
  ansible.builtin.systemd_service:
    name: thems-proxysql-watch
    state: restarted
    daemon_reload: true
  when: proxy_flavour == 'proxysql'
  listen: Resume the bake
