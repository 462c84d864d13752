# Restart, not reload: after installation nginx may be crash-looping on Debian's default configuration.
# HAProxy retries the requests that arrive meanwhile.
- name: Restart nginx
  ansible.builtin.systemd_service:
    name: nginx
    state: restarted
    daemon_reload: true
  when: balancer_cache_host | length > 0 or balancer_downloads
  listen: Resume the bake

- name: Reload HAProxy for the TLS certificate
  listen: Reload HAProxy for the staging password
  ansible.builtin.systemd_service:
    name: haproxy
    state: reloaded
