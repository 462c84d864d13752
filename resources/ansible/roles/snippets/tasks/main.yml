# Include this before any configuration is written, so that a bad snippet changes nothing.
# thems_snippets has the text of each, by name.
- name: Install thems-snippets
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-snippets"
    dest: /usr/local/sbin/thems-snippets
    mode: "0755"

- name: Check the snippets
  ansible.builtin.command:
    cmd: thems-snippets check {{ snippets_server }}
    stdin: "{{ thems_snippets | to_json }}"
  changed_when: false
