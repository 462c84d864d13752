# The IP and names are set here. Any in the CSR are ignored.
- name: Sign the CSR on the control node, which holds the CA key
  ansible.builtin.shell: |
    set -euo pipefail
    openssl x509 -req -in <(cat) -subj /CN={{ inventory_hostname }} -CA "$CA" -CAkey "$CA_KEY" \
      -days {{ base_certificate_days }} \
      -extfile <(printf 'subjectAltName=IP:%s,DNS:%s\nextendedKeyUsage=serverAuth,clientAuth\n' \
      {{ ([ansible_host] + base_certificate_ips) | join(',IP:') }} \
      {{ ([inventory_hostname] + base_certificate_names) | join(',DNS:') }})
  args:
    executable: /bin/bash
    stdin: "{{ base_request.stdout }}"
  environment:
    CA: "{{ base_ca_file }}"
    CA_KEY: "{{ base_ca_key_file }}"
  register: base_signed
  changed_when: true
  delegate_to: localhost
  become: false

# If this is killed between the two renames, key and certificate do not match. The next run detects that.
- name: Install the certificate and its key
  ansible.builtin.shell: |
    set -eu
    cat > "$certificate.new"
    openssl verify -CAfile "$authority" "$certificate.new"
    chown root:{{ base_certificate_group }} "$key.new"
    chmod 0640 "$key.new"
    chmod 0644 "$certificate.new"
    sync "$key.new" "$certificate.new"
    mv "$key.new" "$key"
    mv "$certificate.new" "$certificate"
    sync .
  args:
    chdir: "{{ base_certificate_folder }}"
    stdin: "{{ base_signed.stdout }}"
  environment: "{{ base_certificate_files }}"
  changed_when: true
