- name: Write the watchdog's endpoints and email settings
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files_notify: Restart the watchdog
    base_files:
      - path: /etc/thems-watch/settings.json
        mode: "600"
        text: "{{ lookup('ansible.builtin.template', 'settings.json.j2') }}"
