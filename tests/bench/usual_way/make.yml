# Plain Ansible, part 1: community.proxmox as documented. Clone, configure and start, each in a loop.
- name: Create the VMs
  hosts: localhost
  connection: local
  gather_facts: false
  module_defaults:
    group/community.proxmox.proxmox:
      api_host: 10.77.0.1
      api_user: root@pam
      api_password: "{{ lookup('file', password_file) }}"
      validate_certs: true
  tasks:
    - name: Clone the template, linked
      community.proxmox.proxmox_kvm:
        clone: the template  # any text, because vmid selects the template
        vmid: "{{ template_vmid }}"
        newid: "{{ item.vmid }}"
        name: "{{ item.name }}"
        node: "{{ template_node }}"
        target: "{{ item.node }}"
        full: false
        format: unspecified
        timeout: 500
      loop: "{{ machines }}"
      loop_control:
        label: "{{ item.name }}"

    - name: Give them size, address and access
      community.proxmox.proxmox_kvm:
        vmid: "{{ item.vmid }}"
        name: "{{ item.name }}"
        node: "{{ item.node }}"
        cores: "{{ cores }}"
        memory: "{{ memory_mib }}"
        agent: enabled=1
        ciuser: thems
        sshkeys: "{{ lookup('file', public_key_file) }}"
        ipconfig:
          ipconfig0: ip={{ item.address }}/16,gw=10.77.0.1
        update: true
      loop: "{{ machines }}"
      loop_control:
        label: "{{ item.name }}"

    - name: Start them
      community.proxmox.proxmox_kvm:
        vmid: "{{ item.vmid }}"
        node: "{{ item.node }}"
        state: started
        timeout: 120
      loop: "{{ machines }}"
      loop_control:
        label: "{{ item.name }}"
