- name: Add the shop's domain to the hosts file
  ansible.builtin.raw: |
    line='{{ web_own_address.address | default }} {{ web_own_address.host | default }} # the shop'
    if [ "$(grep ' # the shop$' /etc/hosts)" != "$line" ]; then
        others=$(grep -v ' # the shop$' /etc/hosts)
        printf '%s\n' "$others" "$line" > /etc/hosts
        echo changed
    fi
  register: web_hosts
  changed_when: web_hosts.stdout | length > 0

# Before the settings, which refer to it. PHP reads it for each connection.
- name: Write the CAs that verify the database
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files:
      - path: "{{ web_site.database.ca_file }}"
        text: "{{ web_database_cas }}"
  when: web_database_cas | length > 0

- name: Write the WordPress settings and secrets
  ansible.builtin.include_role:
    name: base
    tasks_from: files
  vars:
    base_files:
      - path: /etc/thems-site/settings.json
        text: "{{ lookup('template', 'settings.json.j2') }}"
        group: shop
        mode: 640
        before: true
  when: web_site | length > 0

- name: Mount the upload buckets
  when: web_site.uploads is defined
  block:
    # thems-uploads rereads this file when S3 rejects its key, so no restart is needed.
    - name: Write the S3 secret key
      ansible.builtin.include_role:
        name: base
        tasks_from: files
      vars:
        base_files:
          - path: /etc/thems-uploads.secret
            text: "{{ web_uploads_key }}"
            group: uploads
            mode: 640
            before: true

    - name: Configure thems-uploads
      ansible.builtin.include_role:
        name: base
        tasks_from: files
      vars:
        base_files:
          - path: /etc/thems-uploads.json
            text: "{{ lookup('template', 'uploads.json.j2') }}"
            group: uploads
            mode: 640
        base_files_notify: Restart the uploads mount

    - name: Keep thems-uploads running
      ansible.builtin.include_role:
        name: base
        tasks_from: services
      vars:
        base_services:
          - unit: thems-uploads.service
            probe: stat:/srv/shop/shared/store
            hung_s: 20
