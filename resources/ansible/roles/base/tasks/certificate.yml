# Issues and renews the VM's mTLS certificate for its IP and name, signed by one of the platform's CAs.
# The private key is generated on the VM and never leaves it. The including role sets the directory, the file names,
# the group that may read the key, and the CA's paths on the control node.
# During a CA rotation, all VMs trust both CAs while they get new certificates.
# A VM trusts the old CA for as long as its own certificate is signed by it.
- name: Install the CA certificate, and create a key and CSR if renewal is due
  ansible.builtin.shell: |
    set -eu
    pending='{{ base_pending }}'
    marker=${pending:+$pending/$(basename "$PWD")-ca}
    cat > "$authority.new"
    chmod 0644 "$authority.new"
    old=
    if [ -e "$authority" ] && [ -e "$certificate" ]; then
      openssl verify -no_check_time -CAfile "$authority.new" "$certificate" >/dev/null 2>&1 || old=$authority
    fi
    [ -z "$old" ] || echo both
    cat "$authority.new" $old > "$authority.both"
    if cmp -s "$authority.both" "$authority"; then
      rm "$authority.both"
      [ ! -e "$marker" ] || echo changed  # by an interrupted play
    else
      [ -z "$marker" ] || [ ! -e "$certificate" ] || : > "$marker"
      chmod 0644 "$authority.both"
      sync "$authority.both"
      mv "$authority.both" "$authority"
      sync .
      [ ! -e "$certificate" ] || echo changed
    fi
    mkdir -p "{{ base_certificate_links }}"  # the jobs read the expiry dates here
    ln -sfn "$PWD/$certificate" "{{ base_certificate_links }}/$(basename "$PWD")"
    good() {
      for ip in {{ ([ansible_host] + base_certificate_ips) | join(' ') }}; do
        openssl verify -CAfile "$authority.new" -verify_ip "$ip" "$certificate" || return 1
      done
      openssl x509 -in "$certificate" -noout -checkend {{ base_certificate_left_days * 86400 }} &&
        [ "$(openssl x509 -in "$certificate" -noout -pubkey)" = "$(openssl pkey -in "$key" -pubout)" ]
    }
    good >/dev/null 2>&1 || openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes \
      -subj /CN={{ inventory_hostname }} -keyout "$key.new"
  args:
    chdir: "{{ base_certificate_folder }}"
    stdin: "{{ lookup('ansible.builtin.file', base_ca_file) }}"
  environment: "{{ base_certificate_files }}"
  register: base_request
  changed_when: base_request.stdout | length > 0

- name: Load both CAs before any VM presents a certificate from the new one
  ansible.builtin.command: "{{ base_certificate_load }}"
  throttle: "{{ base_certificate_load_at_once }}"
  changed_when: true
  when: "'changed' in base_request.stdout_lines and base_certificate_load | length > 0"

- name: Sign and install the certificate
  ansible.builtin.include_tasks: sign.yml
  when: "'CERTIFICATE REQUEST' in base_request.stdout"
