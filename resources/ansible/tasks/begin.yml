# Ansible forgets its notifications if a play is killed or a task fails, and the next play finds the files unchanged.
# So the directory thems_pending exists until the handlers have run. Tasks note their changes in it.
# A reboot removes it, and also loads every change.
- name: Check for an interrupted play
  ansible.builtin.raw: if [ -d {{ thems_pending }} ]; then echo interrupted; else mkdir {{ thems_pending }}; fi
  register: thems_earlier
  changed_when: "'interrupted' in thems_earlier.stdout"
