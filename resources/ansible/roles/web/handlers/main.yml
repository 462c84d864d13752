# Handlers run in the order of this file.
- name: Reload the systemd units
  ansible.builtin.systemd_service:
    daemon_reload: true
  listen: [Restart the blue-green PHP-FPM instances, Resume the bake]

- name: Restart the blue-green PHP-FPM instances
  ansible.builtin.command: thems-release renew
  changed_when: true
  listen: Resume the bake

# configtest names the file and line of an error; systemd does not.
- name: Check Apache's configuration
  ansible.builtin.command: apache2ctl configtest
  changed_when: false
  listen: [Reload Apache, Resume the bake]

- name: Reload Apache
  ansible.builtin.systemd_service:
    name: apache2
    state: reloaded
    daemon_reload: true
  listen: Resume the bake

- name: Reload PHP-FPM
  ansible.builtin.systemd_service:
    name: php-fpm
    state: reloaded
    daemon_reload: true
  listen: Resume the bake

- name: Reload HAProxy for reads
  ansible.builtin.systemd_service:
    name: haproxy
    state: reloaded
    daemon_reload: true
  when: web_site | length > 0
  listen: Resume the bake

- name: Restart the uploads mount
  ansible.builtin.systemd_service:
    name: thems-uploads
    state: restarted
    daemon_reload: true
