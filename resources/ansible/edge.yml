# Sets up an edge cache, or updates one in service. The caller passes the hosts and the variables.
- name: Edge
  hosts: all
  become: true
  gather_facts: false
  vars:
    thems_pending: /run/thems-pending
  pre_tasks:
    - name: Begin
      ansible.builtin.import_tasks: tasks/begin.yml
  tasks:
    - name: Authorize the current SSH key
      ansible.builtin.import_tasks: tasks/authorize.yml

    - name: Install and configure the edge
      ansible.builtin.include_tasks: tasks/bake.yml

    - name: Start the services
      ansible.builtin.import_tasks: tasks/start.yml
  post_tasks:
    - name: End
      ansible.builtin.import_tasks: tasks/end.yml
