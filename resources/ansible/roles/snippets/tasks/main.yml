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

- name: Create the directory for the snippets
  ansible.builtin.file:
    path: /var/lib/thems-snippets
    state: directory
    mode: "0755"

- name: Store the snippets for a rollback
  ansible.builtin.copy:
    dest: /var/lib/thems-snippets/{{ thems_roles_digest | default('by hand') }}.json
    content: "{{ thems_snippets | to_json }}"
    mode: "0644"
