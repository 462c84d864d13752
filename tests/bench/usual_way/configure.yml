# Plain Ansible, part 2: one playbook with pipelining and enough forks runs the same roles, then adds the backends.
- name: Configure the VMs
  hosts: web
  become: true
  gather_facts: false
  tasks:
    - name: Wait until they can be reached
      ansible.builtin.wait_for_connection:
        timeout: 300
        sleep: 1
      become: false

    - name: Run the roles
      ansible.builtin.include_tasks: "{{ playbooks }}/tasks/bake.yml"

    - name: Configure the per-VM settings
      ansible.builtin.include_role:
        name: web
        tasks_from: converge

    - name: Start the services
      ansible.builtin.include_tasks: "{{ playbooks }}/tasks/start.yml"

    - name: Apply what changed
      ansible.builtin.meta: flush_handlers

    - name: Check that they are healthy
      ansible.builtin.uri:
        url: http://{{ ansible_host }}:{{ web_port }}/healthz
      register: health
      until: health is success
      retries: 30
      delay: 1

- name: Register the VMs
  hosts: balancers
  become: true
  gather_facts: false
  tasks:
    - name: Read the backend list
      ansible.builtin.command: thems-balancer show
      register: shown
      changed_when: false

    - name: Add the new ones
      ansible.builtin.command:
        cmd: thems-balancer apply --expect {{ (shown.stdout | from_json).generation }}
        stdin: "{{ {'servers': (shown.stdout | from_json).list | combine(new_servers)} | to_json }}"
      changed_when: true

    - name: Wait until all serve
      ansible.builtin.command: thems-balancer show
      register: seen
      until: (seen.stdout | from_json).servers.values() | rejectattr('state', 'equalto', 'up') | length == 0
      retries: 120
      delay: 0.5
      changed_when: false
