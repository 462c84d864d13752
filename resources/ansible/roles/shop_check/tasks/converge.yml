- name: Write the shop check's settings
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files_notify: Restart the shop check
    base_files:
      - path: /etc/thems-shop-check.json
        text: "{{ shop_check_settings | to_json }}\n"
