- name: Note that the handlers have run
  ansible.builtin.raw: rm -rf {{ thems_pending }}
  changed_when: false
