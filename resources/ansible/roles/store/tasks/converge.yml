- name: Write the thems-store settings, JWT signing keys and S3 credentials
  ansible.builtin.import_role:
    name: base
    tasks_from: files
  vars:
    base_files:
      - path: /etc/thems-store/settings.json
        text: "{{ lookup('template', 'settings.json.j2') }}"
        group: thems-store
        mode: 640
      - path: /etc/thems-store/security.toml
        text: "{{ lookup('template', 'security.toml.j2') }}"
        group: thems-store
        mode: 640
      - path: /etc/thems-store/s3.json
        text: "{{ lookup('template', 's3.json.j2') }}"
        group: thems-store
        mode: 640
    base_files_notify: Load the keys

- name: Issue the mTLS certificate, which SeaweedFS reloads automatically
  ansible.builtin.import_role:
    name: base
    tasks_from: certificate
  vars: &certificate
    base_ca_file: "{{ store_secrets.ca_file }}"
    base_ca_key_file: "{{ store_secrets.ca_key_file }}"
    base_certificate_folder: /etc/thems-store
    base_certificate_group: thems-store
    base_certificate_load: thems-store trust
    base_certificate_load_at_once: 1
    base_certificate_seen_s: 20

- name: Drop the old CA
  ansible.builtin.import_role:
    name: base
    tasks_from: drop-old-ca
  vars: *certificate

# Here, because SeaweedFS listens only on this VM's IP address. A GET on the master or filer may wait for other nodes.
- name: Restart daemons that hang
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - {unit: store@etcd.service, on_demand: true, probe: "http://127.0.0.1:2379/version"}
      - {unit: store@master.service, on_demand: true, exits: true, probe: "http://{{ store_address }}:9333"}
      - {unit: store@volume.service, on_demand: true, probe: "http://{{ store_address }}:8080/status"}
      - {unit: store@filer.service, on_demand: true, probe: "http://{{ store_address }}:8888"}
      - {unit: store@s3.service, on_demand: true, probe: "http://{{ store_address }}:8333/healthz"}
