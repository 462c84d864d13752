- name: Create the shop check's user
  ansible.builtin.user:
    name: shop-check
    system: true
    home: /var/lib/thems-shop-check
    create_home: false
    shell: /usr/sbin/nologin

- name: Install thems-shop-check
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-shop-check"
    dest: /usr/local/bin/thems-shop-check
    mode: "0755"
  notify: Restart the shop check

- name: Install the thems-shop-check unit
  ansible.builtin.template:
    src: thems-shop-check.service.j2
    dest: /etc/systemd/system/thems-shop-check.service
    mode: "0644"
  notify: Restart the shop check

- name: Keep the shop check running, and clear its settings and state when sealing
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: thems-shop-check.service
        probe: "cpu:"
        hung_s: 60
    base_seal_commands: rm -f /etc/thems-shop-check.json /var/lib/thems-shop-check/*
