# Applies the per-VM configuration. A VM that was baked from another version of the roles (an old template, or an
# old VM) is baked again first. The caller passes the hosts and the thems_ variables.
- name: Converge
  hosts: all
  become: true
  gather_facts: false
  vars:
    thems_pending: /run/thems-pending
  pre_tasks:
    - name: Begin
      ansible.builtin.import_tasks: tasks/begin.yml
  tasks:
    # `raw` here and in tasks/start.yml: starting Python on the VM takes longer than these commands.
    - name: Read the network interface and the baked role version
      ansible.builtin.raw: ip -o -4 address show to {{ ansible_host }}; cat /etc/thems-baked
      register: thems_machine
      changed_when: false
      failed_when: "' inet ' not in thems_machine.stdout"

    # Proxmox derives the instance ID from settings that others change, such as the node's DNS search domain. With a
    # new ID, cloud-init would replace the host keys and authorize the SSH key of the VM's first day again.
    - name: Disable cloud-init, which has done its work at the first boot
      ansible.builtin.raw: |
        marker=/etc/cloud/cloud-init.disabled
        [ -e $marker ] || { mkdir -p /etc/cloud && touch $marker && sync $marker /etc/cloud && echo changed; }
      register: thems_pinned
      changed_when: "'changed' in thems_pinned.stdout"

    - name: Authorize the current SSH key
      ansible.builtin.import_tasks: tasks/authorize.yml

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

    - name: Apply the operator's own roles
      when: thems_custom_roles is defined
      block:
        - name: Gather the facts that roles expect
          ansible.builtin.setup:

        - name: Apply each role
          ansible.builtin.include_role:
            name: "{{ thems_custom_folder }}/{{ thems_custom_role.name }}" # noqa: role-name[path]
          loop: "{{ thems_custom_roles }}"
          loop_control:
            loop_var: thems_custom_role
            label: "{{ thems_custom_role.name }}"

    - name: Run the services
      block:
        - name: Start stopped services
          ansible.builtin.import_tasks: tasks/start.yml
      rescue:
        - name: Bake the role again because a service failed to start
          ansible.builtin.include_tasks: tasks/bake.yml

        - name: Retry starting stopped services
          ansible.builtin.import_tasks: tasks/start.yml
  post_tasks:
    - name: End
      ansible.builtin.import_tasks: tasks/end.yml
