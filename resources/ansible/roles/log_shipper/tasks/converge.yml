- name: Issue the mTLS client certificate, which vlagent reloads automatically
  ansible.builtin.include_role:
    name: base
    tasks_from: certificate
  vars: &certificate
    base_ca_file: "{{ log_shipper_secrets.ca_file }}"
    base_ca_key_file: "{{ log_shipper_secrets.ca_key_file }}"
    base_certificate_folder: /etc/thems-logs
    base_certificate_group: thems-logs

# If the log server still has its old certificate, entries are buffered until it gets the new one.
- name: Drop the old CA
  ansible.builtin.include_role:
    name: base
    tasks_from: drop-old-ca
  vars: *certificate
