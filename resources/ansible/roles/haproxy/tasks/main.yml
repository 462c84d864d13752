- name: Install HAProxy
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [haproxy]

- name: Create the directory of the backend list
  ansible.builtin.file:
    path: /etc/haproxy/thems
    state: directory
    mode: "0755"

- name: Install thems-balancer (HAProxy backend manager)
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-balancer"
    dest: /usr/local/sbin/thems-balancer
    mode: "0755"
  register: haproxy_program

- name: Configure thems-balancer
  ansible.builtin.template:
    src: settings.json.j2
    dest: /etc/haproxy/thems/settings.json
    mode: "0644"

- name: Create an empty backend list if there is none, or upgrade its format
  ansible.builtin.command: thems-balancer create
  register: haproxy_list
  changed_when: haproxy_list.stdout | length > 0

- name: Keep HAProxy running, with the backend list and graceful shutdown
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: haproxy.service
        probe: haproxy:/run/haproxy/admin.sock  # unlike a frontend, it also answers at maxconn
        hung_s: 10
        reloads: true
        settings: |
          Environment="EXTRAOPTS=-S /run/haproxy-master.sock -f /etc/haproxy/thems/servers.cfg"
          KillSignal=SIGUSR1
          TimeoutStopSec=45
