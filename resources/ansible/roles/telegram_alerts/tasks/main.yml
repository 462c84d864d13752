- name: Install the time zones
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [tzdata]

- name: Create the configuration directory
  ansible.builtin.file:
    path: /etc/thems-alerts
    state: directory
    mode: "0755"

- name: Install thems-alerts (Telegram notifier)
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-alerts"
    dest: /usr/local/bin/thems-alerts
    mode: "0755"
  notify: Restart the Telegram notifier

- name: Install the thems-alerts unit
  ansible.builtin.template:
    src: thems-alerts.service.j2
    dest: /etc/systemd/system/thems-alerts.service
    mode: "0644"
  notify: Restart the Telegram notifier

- name: Keep the notifier running, and clear its token and state when sealing
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: thems-alerts.service
        probe: http://127.0.0.1:{{ telegram_alerts_port }}/
    base_seal_commands: rm -rf /etc/thems-alerts/* /var/lib/private/thems-alerts/*
