# Configures what differs from machine to machine. A machine that was baked from other versions of the roles (from an
# old template, or long ago) is baked again first. The caller passes the hosts and the thems_ variables.
- name: Converge
  hosts: all
  become: true
  gather_facts: false
  tasks:
    # `raw` here and in tasks/start.yml: starting Python on the machine takes longer than these commands.
    - name: Read which interface has the machine's address, and what the machine was baked from
      ansible.builtin.raw: ip -o -4 address show to {{ ansible_host }}; cat /etc/thems-baked
      register: thems_machine
      changed_when: false
      failed_when: "' inet ' not in thems_machine.stdout"

    # Both are public. The old one goes with the same stroke: this connection stays, and the next one has the new key.
    - name: Let the jobs in with their new SSH key instead of the old one
      ansible.builtin.shell: |
        set -eu
        entry=$(getent passwd "$user")
        home=${entry%:*}
        cd "${home##*:}/.ssh"
        grep -vF -e "$old" -e "$known" authorized_keys > authorized_keys.new || true
        echo "$new" >> authorized_keys.new
        chown "$user": authorized_keys.new
        chmod 0600 authorized_keys.new
        sync authorized_keys.new
        mv authorized_keys.new authorized_keys
      environment: "{{ thems_ssh_keys | combine({'user': ansible_user}) }}"
      changed_when: true
      when: thems_ssh_keys is defined

    - name: Bake the role again if the machine has another version of it
      ansible.builtin.include_tasks: tasks/bake.yml
      when: thems_machine.stdout_lines[1:] != [thems_role ~ ' ' ~ thems_roles_digest | default('by hand')]

    - name: Configure what differs from machine to machine
      ansible.builtin.include_role:
        name: "{{ thems_role }}"
        tasks_from: converge

    - name: Let it send its logs
      ansible.builtin.include_role:
        name: logs
        tasks_from: converge
      when: logs_to is defined

    - name: Let Zabbix know it
      ansible.builtin.include_role:
        name: agent
        tasks_from: converge
      when: agent_server is defined

    - name: Run the machine's services
      block:
        - name: Start those that are not running
          ansible.builtin.import_tasks: tasks/start.yml
      rescue:
        - name: Bake the role again, because something keeps a service from starting
          ansible.builtin.include_tasks: tasks/bake.yml

        - name: Start those that are not running, once more
          ansible.builtin.import_tasks: tasks/start.yml
