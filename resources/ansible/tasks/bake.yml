- name: Bake the base role
  ansible.builtin.include_role:
    name: base

- name: Bake the tier's role
  ansible.builtin.include_role:
    name: "{{ thems_role }}"

- name: Install the log shipper
  ansible.builtin.include_role:
    name: log_shipper
  when: log_shipper_to is defined

- name: Install the Zabbix agent
  ansible.builtin.include_role:
    name: zabbix_agent
  when: zabbix_agent_server is defined

- name: Notify all handlers of the bake, because an interrupted play has lost its notifications
  ansible.builtin.debug:
    msg: An earlier play was interrupted.
  changed_when: true
  when: thems_earlier.changed | default(false) # noqa: no-handler
  notify: Resume the bake

- name: Run the handlers before recording the role version
  ansible.builtin.meta: flush_handlers

- name: Record the baked role version
  ansible.builtin.copy:
    dest: /etc/thems-baked
    content: "{{ thems_role }} {{ thems_roles_digest | default('by hand') }}\n"
    mode: "0644"
