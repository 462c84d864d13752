# MinIO does not read these files. `thems-store restart` activates them, on all nodes at once.
- name: Write the settings
  ansible.builtin.import_role:
    name: base
    tasks_from: files
  vars:
    base_files:
      - path: /etc/thems-store/settings.json
        text: "{{ lookup('template', 'settings.json.j2') }}"
        mode: 600

- name: Issue the TLS certificate
  ansible.builtin.import_role:
    name: base
    tasks_from: certificate
  vars:
    base_ca_file: "{{ store_secrets.ca_file }}"
    base_ca_key_file: "{{ store_secrets.ca_key_file }}"
    base_certificate_folder: /etc/thems-store
    base_certificate_group: thems-store
    base_certificate_names: ["{{ minio_tls_name }}"]

- name: Load a renewed certificate
  ansible.builtin.command: thems-store load
  register: minio_loaded
  changed_when: (minio_loaded.stdout | from_json).changed
