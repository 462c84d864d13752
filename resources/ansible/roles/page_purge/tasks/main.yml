- name: Install thems-purge
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-purge"
    dest: /usr/local/sbin/thems-purge
    mode: "0755"
  notify: Restart thems-purge

- name: Install the thems-purge unit
  ansible.builtin.copy:
    dest: /etc/systemd/system/thems-purge.service
    content: |
      [Unit]
      Description=Page cache purging
      After=nginx.service
      [Service]
      User=www-data
      ExecStart=/usr/local/sbin/thems-purge {{ page_purge_folder }} {{ page_purge_url }}
    mode: "0644"
  notify: Restart thems-purge

- name: Keep thems-purge running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: thems-purge.service
        probe: "cpu:"
