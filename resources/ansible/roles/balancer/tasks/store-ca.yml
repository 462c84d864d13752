- name: Install the CA of the S3 endpoint
  ansible.builtin.copy:
    content: "{{ ([balancer_store_ca] + balancer_store_old_cas) | join }}"
    dest: "{{ balancer_store_ca_file }}"
    mode: "0644"
  when: balancer_store_ca | length > 0
  notify: Reload HAProxy for the TLS certificate
