# Applies the per-VM configuration. A VM that was baked from another version of the roles (an old template, or an
# old VM) is baked again first. The caller passes the hosts and the thems_ variables.
- name: Converge
  hosts: all
  become: true
  gather_facts: false
  tasks:
    # `raw` here and in tasks/start.yml: starting Python on the VM takes longer than these commands.
    - name: Read the network interface and the baked role version
      ansible.builtin.raw: ip -o -4 address show to {{ ansible_host }}; cat /etc/thems-baked
      register: thems_machine
      changed_when: false
      failed_when: "' inet ' not in thems_machine.stdout"

    # Both are public keys. The old one is removed at once: this connection stays open, and the next uses the new key.
    - name: Rotate the authorized SSH key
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

    - name: Bake the role again if the VM has another version
      ansible.builtin.include_tasks: tasks/bake.yml
      when: thems_machine.stdout_lines[1:] != [thems_role ~ ' ' ~ thems_roles_digest | default('by hand')]

    - name: Configure the firewall
      ansible.builtin.include_role:
        name: base
        tasks_from: firewall
      when: base_firewall_rules is defined

    - name: Apply the per-VM configuration
      ansible.builtin.include_role:
        name: "{{ thems_role }}"
        tasks_from: converge

    - name: Configure log shipping
      ansible.builtin.include_role:
        name: log_shipper
        tasks_from: converge
      when: log_shipper_to is defined

    - name: Configure the Zabbix agent
      ansible.builtin.include_role:
        name: zabbix_agent
        tasks_from: converge
      when: zabbix_agent_server is defined

    - name: Run the services
      block:
        - name: Start stopped services
          ansible.builtin.import_tasks: tasks/start.yml
      rescue:
        - name: Bake the role again because a service failed to start
          ansible.builtin.include_tasks: tasks/bake.yml

        - name: Retry starting stopped services
          ansible.builtin.import_tasks: tasks/start.yml
