- name: Install HAProxy and its backend list
  ansible.builtin.include_role:
    name: haproxy
  vars:
    haproxy_server_options: "{{ balancer_check }}{{ ' maxconn ' ~ balancer_server_maxconn if balancer_server_maxconn }}"
    haproxy_addresses: "{{ [balancer_vrrp_address] | select | list }}"

- name: Check the operator's snippets
  ansible.builtin.include_role:
    name: snippets
  when: thems_snippets is defined

- name: Install thems-answers (per-backend response statistics)
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-answers"
    dest: /usr/local/sbin/thems-answers
    mode: "0755"

- name: Install the cache purge tool
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-memory"
    dest: /usr/local/sbin/thems-memory
    mode: "0755"

- name: Configure the cache purge tool
  ansible.builtin.template:
    src: cache-purge.json.j2
    dest: /etc/thems-memory.json
    mode: "0644"

- name: Install keepalived
  ansible.builtin.include_role:
    name: vrrp

- name: Set up nginx for the page cache and paid downloads
  ansible.builtin.include_tasks: page-cache.yml
  when: balancer_cache_host | length > 0 or balancer_downloads

- name: Create the certificate directory, readable only by the HAProxy master
  ansible.builtin.file:
    path: "{{ balancer_certificates }}"
    state: directory
    mode: "0700"

- name: Leave the HTTPS redirect off until there is a certificate
  ansible.builtin.copy:
    content: ""
    dest: "{{ balancer_https_flag_file }}"
    mode: "0644"
    force: false

- name: Let nobody in to a staging site until there is a password
  ansible.builtin.copy:
    content: ""
    dest: "{{ balancer_staging_login_file }}"
    mode: "0600"
    force: false
  when: balancer_staging_sites | length > 0

- name: Install the 429 and waiting room pages
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: "{{ balancer_texts }}/"
    mode: "0644"
  loop: [queue.html, 429.html, 429.json, 429.xml]
  notify: Reload HAProxy

- name: Install the CAs of object storage
  ansible.builtin.import_tasks: store-ca.yml

- name: Configure HAProxy
  ansible.builtin.template:
    src: haproxy.cfg.j2
    dest: /etc/haproxy/haproxy.cfg
    mode: "0644"
    validate: haproxy -c -q -f %s -f /etc/haproxy/thems/servers.cfg
  notify: Reload HAProxy

- name: Install the watchdog
  ansible.builtin.include_role:
    name: watchdog
  when: watchdog_monitor is defined
