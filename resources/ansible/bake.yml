# Installs the contents of a template: packages and the configuration that all VMs of a role share. Also safe on a
# VM in service: services are reloaded, never restarted. The caller passes the hosts and thems_role, the tier's role.
- name: Bake
  hosts: all
  become: true
  gather_facts: false
  tasks:
    - name: Bake the role into the VM
      ansible.builtin.include_tasks: tasks/bake.yml
