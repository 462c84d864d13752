# All nodes share the keys, so they load them at the same time.
- name: Load the keys
  ansible.builtin.command: thems-store load
  changed_when: true
