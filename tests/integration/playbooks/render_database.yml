# Renders the templates of the database and proxy roles into a local directory, with the roles' defaults.
- name: Render
  hosts: all
  gather_facts: false
  vars:
    roles: "{{ playbook_dir }}/../../../resources/ansible/roles"
  tasks:
    - name: Read the roles' defaults
      ansible.builtin.include_vars:
        file: "{{ roles }}/{{ item }}/defaults/main.yml"
      loop: [database, proxy]

    - name: Render the templates
      ansible.builtin.template:
        src: "{{ roles }}/{{ item }}"
        dest: "{{ target }}/{{ item | basename | replace('.j2', '') }}"
        mode: "0600"
      loop:
        - database/templates/common-{{ database_settings.flavour }}.cnf.j2
        - database/templates/member-{{ database_settings.flavour }}.cnf.j2
        - database/templates/unit.conf.j2
        - database/templates/clustercheck.service.j2
        - database/templates/clustercheck.socket.j2
        - database/templates/galera.json.j2
        - database/templates/binlog.json.j2
        - database/templates/accounts.sql.j2
        - database/templates/backup.cnf.j2
        - proxy/templates/proxysql.cnf.j2
