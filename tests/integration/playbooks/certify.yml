# Issues a VM's certificate as the roles do, into a local directory that also contains the CA.
- name: Issue a certificate
  hosts: all
  gather_facts: false
  tasks:
    - name: Issue the VM's certificate
      ansible.builtin.include_role:
        name: base
        tasks_from: "{{ part | default('certificate') }}"
      vars:
        base_ca_file: "{{ target }}/authority.pem"
        base_ca_key_file: "{{ target }}/authority.key"
        base_certificate_folder: "{{ target }}"
        base_certificate_group: root
        base_certificate_links: "{{ target }}/links"
