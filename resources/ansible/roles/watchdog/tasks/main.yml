- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/thems-watch
    state: directory
    mode: "0755"

- name: Install thems-watch (monitoring watchdog)
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-watch"
    dest: /usr/local/bin/thems-watch
    mode: "0755"
  notify: Restart the watchdog

- name: Install the thems-watch unit
  ansible.builtin.template:
    src: thems-watch.service.j2
    dest: /etc/systemd/system/thems-watch.service
    mode: "0644"
  notify: Restart the watchdog

- name: Keep the watchdog running, and clear its settings when sealing
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: thems-watch.service
        probe: "cpu:"
        hung_s: 180
    base_seal_commands: rm -f /etc/thems-watch/*
