# cloud-init writes /etc/hosts anew at each start, from its template.
- name: Have the shop's own name lead to the shop
  ansible.builtin.raw: |
    line='{{ web_own_address.address | default }} {{ web_own_address.host | default }} # the shop'
    for file in /etc/hosts /etc/cloud/templates/hosts.debian.tmpl; do
        if [ -e "$file" ] && [ "$(grep ' # the shop$' "$file")" != "$line" ]; then
            others=$(grep -v ' # the shop$' "$file")
            printf '%s\n' "$others" "$line" > "$file"
            echo changed
        fi
    done
  register: web_hosts
  changed_when: web_hosts.stdout | length > 0

- name: Tell WordPress where it is, and give it its secrets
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

- name: Show uploads in the object store as a folder
  when: web_site.uploads is defined
  block:
    # The program looks into this file whenever the store refuses what it knows, so nothing restarts.
    - name: Write its secret
      ansible.builtin.include_role:
        name: base
        tasks_from: files
      vars:
        base_files:
          - path: /etc/thems-uploads.secret
            text: "{{ ('s3 ' ~ web_site.uploads.user ~ ' ' ~ web_store_key) | hash('sha256') }}"
            group: uploads
            mode: 640
            before: true

    - name: Tell the program where they are
      ansible.builtin.include_role:
        name: base
        tasks_from: files
      vars:
        base_files:
          - path: /etc/thems-uploads.json
            text: "{{ lookup('template', 'uploads.json.j2') }}"
            group: uploads
            mode: 640
        base_files_notify: Restart uploads

    - name: Keep it running
      ansible.builtin.include_role:
        name: base
        tasks_from: services
      vars:
        base_services:
          - unit: thems-uploads.service
