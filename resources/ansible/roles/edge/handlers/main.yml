# Debian starts nginx with its default configuration and without the unit's directories. Then a reload is not enough.
- name: Reload or restart nginx # noqa: command-instead-of-module (the module has no such fallback)
  ansible.builtin.shell: |
    systemctl daemon-reload
    [ -e "{{ edge_run }}/nginx.pid" ] && nginx -t && systemctl reload nginx || systemctl restart nginx
  changed_when: true
  listen: Resume the bake

- name: Restart PowerDNS  # the other edges serve DNS meanwhile
  ansible.builtin.systemd_service:
    name: pdns
    state: restarted
    daemon_reload: true
  when: edge_servers | length > 0
  listen: Resume the bake
