# Renders the option files and accounts of each database node into its local directory, with the role's defaults.
- name: Render
  hosts: all
  gather_facts: false
  vars:
    role: "{{ playbook_dir }}/../../../resources/ansible/roles/database"
  tasks:
    - name: Read the role's defaults
      ansible.builtin.include_vars:
        file: "{{ role }}/defaults/main.yml"

    - name: Render the templates
      ansible.builtin.copy:
        dest: "{{ target }}/{{ inventory_hostname }}/rendered.json"
        content: >-
          {{ query('template', role ~ '/templates/common-mariadb.cnf.j2', role ~ '/templates/member-mariadb.cnf.j2',
             role ~ '/templates/accounts.sql.j2') | to_json }}
        mode: "0600"
