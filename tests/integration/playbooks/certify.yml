# Gives a machine its certificate as the roles do, in a folder of this machine that also has the authority.
- name: Certify
  hosts: all
  gather_facts: false
  tasks:
    - name: Give the machine its certificate
      ansible.builtin.include_role:
        name: base
        tasks_from: "{{ part | default('certificate') }}"
      vars:
        base_ca_file: "{{ target }}/authority.pem"
        base_ca_key_file: "{{ target }}/authority.key"
        base_certificate_folder: "{{ target }}"
        base_certificate_group: root
        base_certificate_links: "{{ target }}/links"
