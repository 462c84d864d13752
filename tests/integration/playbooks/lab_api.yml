# Runs unmodified community.proxmox modules against the lab's API. test_lab_api_ansible.py checks the effects.
- name: Run the community.proxmox modules
  hosts: localhost
  gather_facts: false
  module_defaults:
    group/community.proxmox.proxmox:
      api_host: 127.0.0.1
      api_port: "{{ port }}"
      api_user: "{{ user }}"
      api_token_id: jobs
      api_token_secret: "{{ lookup('file', token_file) }}"
      validate_certs: true
  tasks:
    - name: Clone the template
      community.proxmox.proxmox_kvm:
        node: pve1
        clone: debian-12
        name: shop-web-1
        newid: 201
        pool: shop
        full: false
        timeout: 60
      register: cloned

    - name: Configure it
      community.proxmox.proxmox_kvm:
        node: pve1
        vmid: 201
        name: shop-web-1
        update: true
        cores: 4
        memory: 1024
        ciuser: thems
        sshkeys: "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIMEZYFuvY/pq4lWoKbTKyGPnULOyxg+QqThFc5EGfXhw operator@example.org"
        ipconfig:
          ipconfig0: ip=10.77.1.11/16,gw=10.77.0.1
        tags: [web, shop]
      register: updated

    - name: Start it
      community.proxmox.proxmox_kvm:
        node: pve1
        vmid: 201
        state: started
      register: started

    - name: Start it again, which changes nothing
      community.proxmox.proxmox_kvm:
        vmid: 201
        state: started
      register: started_again

    - name: Query it
      community.proxmox.proxmox_vm_info:
        vmid: 201
        config: current
        network: true
      register: vms

    - name: List the nodes
      community.proxmox.proxmox_node_info:
      register: nodes

    - name: List the storages
      community.proxmox.proxmox_storage_info:
      register: storages

    - name: List the tasks
      community.proxmox.proxmox_tasks_info:
        node: pve1
      register: tasks

    - name: Create a pool
      community.proxmox.proxmox_pool:
        poolid: second
        comment: by Ansible
      register: pool

    - name: Add a VM to it
      community.proxmox.proxmox_pool_member:
        poolid: second
        member: "9000"
      register: member

    - name: Remove the VM, running or not
      community.proxmox.proxmox_kvm:
        vmid: 201
        state: absent
        force: true
        timeout: 30
      register: removed

    - name: Remove it again, which changes nothing
      community.proxmox.proxmox_kvm:
        vmid: 201
        state: absent
      register: removed_again

    - name: Create one from scratch
      community.proxmox.proxmox_kvm:
        node: pve2
        vmid: 300
        name: scratch
        pool: shop
        memory: 512
        agent: "1"
        scsi:
          scsi0: shared:1
        net:
          net0: virtio,bridge=vmbr0
      register: created

    - name: Save the results
      ansible.builtin.copy:
        dest: "{{ results }}"
        mode: "0600"
        content: "{{ dict(names | zip(names | map('extract', vars))) | to_json }}"
      vars:
        names: [cloned, updated, started, started_again, vms, nodes, storages, tasks, pool, member, removed, removed_again, created]
