# Removes trust in a replaced CA. Takes the variables of certificate.yml. If a VM failed during the play, it may still
# present a certificate from the old CA: then both stay trusted until the next run.
- name: Drop the old CA once all VMs present their new certificates
  ansible.builtin.shell: |
    set -eu
    pending='{{ base_pending }}'
    marker=${pending:+$pending/$(basename "$PWD")-ca}
    cmp -s "$authority.new" "$authority" && exit
    while [ $(($(date +%s) - $(stat -c %Y "$certificate"))) -lt {{ base_certificate_seen_s }} ]; do sleep 1; done
    cp "$authority.new" "$authority.only"
    sync "$authority.only"
    [ -z "$marker" ] || : > "$marker"  # if this play is interrupted, certificate.yml has it loaded
    mv "$authority.only" "$authority"
    sync .
    echo changed
  args:
    chdir: "{{ base_certificate_folder }}"
  environment: "{{ base_certificate_files }}"
  register: base_only
  changed_when: base_only.stdout | length > 0
  when: "'both' in base_request.stdout_lines and ansible_play_hosts | length == ansible_play_hosts_all | length"

- name: Load the reduced CA bundle
  ansible.builtin.command: "{{ base_certificate_load }}"
  throttle: "{{ base_certificate_load_at_once }}"
  changed_when: true
  when: base_only.stdout | default('') | length > 0 and base_certificate_load | length > 0
