# Installs the contents of a template: upgrades, packages and the configuration that all VMs of a role share.
# The caller passes the hosts, thems_role (the tier's role) and thems_programs (a directory with the zipapps).
- name: Bake
  hosts: all
  become: true
  gather_facts: false
  tasks:
    - name: Upgrade the image's packages
      ansible.builtin.import_tasks: tasks/upgrade.yml

    - name: Bake the role into the VM
      ansible.builtin.include_tasks: tasks/bake.yml

    - name: Install the upgrades that were published meanwhile
      ansible.builtin.import_tasks: tasks/upgrade.yml
