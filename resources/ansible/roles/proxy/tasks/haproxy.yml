- name: Install HAProxy and its backend list
  ansible.builtin.include_role:
    name: haproxy
  vars:
    haproxy_mode: tcp
    haproxy_frontend: database
    haproxy_backend: members
    haproxy_server_options: "{{ proxy_check }}"
    haproxy_addresses: "{{ [proxy_vrrp_address] | select | list }}"
    haproxy_grace_s: "{{ proxy_grace_s }}"

- name: Configure HAProxy
  ansible.builtin.template:
    src: haproxy.cfg.j2
    dest: /etc/haproxy/haproxy.cfg
    mode: "0644"
    validate: haproxy -c -q -f %s -f /etc/haproxy/thems/servers.cfg
  notify: Reload HAProxy

- name: Install the single-writer guard
  ansible.builtin.copy:
    dest: /etc/systemd/system/thems-balancer-watch.service
    content: |
      [Unit]
      Description=Single-writer guard for HAProxy
      After=haproxy.service
      [Service]
      ExecStart=/usr/local/sbin/thems-balancer watch
    mode: "0644"
  register: proxy_watch
  changed_when: proxy_watch is changed or haproxy_program is changed
  notify: Restart the HAProxy single-writer guard

- name: Keep the single-writer guard running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: thems-balancer-watch.service
        probe: "cpu:"
