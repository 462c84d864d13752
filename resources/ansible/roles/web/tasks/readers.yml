- name: Install HAProxy
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [haproxy]

- name: Configure HAProxy for reads
  ansible.builtin.template:
    src: readers.cfg.j2
    dest: /etc/haproxy/haproxy.cfg
    mode: "0644"
    validate: haproxy -c -q -f %s
  notify: Reload HAProxy for reads

- name: Keep HAProxy running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: haproxy.service
        probe: haproxy:/run/haproxy/admin.sock
        hung_s: 10
        reloads: true
