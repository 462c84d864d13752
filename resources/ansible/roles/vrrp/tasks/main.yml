- name: Install keepalived, and nftables for switchovers
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [keepalived, nftables]

- name: Install thems-http-200 (health probe)
  ansible.builtin.copy:
    src: http-200.sh
    dest: /usr/local/sbin/thems-http-200
    mode: "0755"

- name: Keep keepalived running once it has been configured
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: keepalived.service
        probe: "cpu:"  # it runs its checks every second
        hung_s: 10
