- name: Install nginx
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: [nginx, curl, openssl]

- name: Create the certificate directory, readable only by the nginx master
  ansible.builtin.file:
    path: "{{ edge_texts }}"
    state: directory
    mode: "0711"

- name: Create a self-signed placeholder until the jobs install the public TLS certificate
  ansible.builtin.shell: |
    umask 077
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=placeholder -days 36500 \
      -keyout "{{ edge_certificate }}.new" -out "{{ edge_certificate }}.public"
    cat "{{ edge_certificate }}.public" >> "{{ edge_certificate }}.new"
    rm "{{ edge_certificate }}.public"
    mv "{{ edge_certificate }}.new" "{{ edge_certificate }}"
  args:
    creates: "{{ edge_certificate }}"

- name: Install the error page for origin outages
  ansible.builtin.copy:
    src: origin-down.html
    dest: "{{ edge_texts }}/origin-down.html"
    mode: "0644"

- name: Install the origin's CA certificate
  ansible.builtin.copy:
    content: "{{ edge_origin_ca }}"
    dest: "{{ edge_texts }}/home-ca.pem"
    mode: "0644"
  notify: Reload or restart nginx

- name: Configure nginx
  ansible.builtin.template:
    src: nginx.conf.j2
    dest: /etc/nginx/nginx.conf
    mode: "0644"
  notify: Reload or restart nginx

- name: Install thems-home (origin probe and keep-alive)
  ansible.builtin.copy:
    src: home.sh
    dest: /usr/local/sbin/thems-home
    mode: "0755"

- name: Install the thems-home unit
  ansible.builtin.copy:
    dest: /etc/systemd/system/thems-home.service
    content: |
      [Unit]
      Description=Origin probe and keep-alive
      After=nginx.service
      [Service]
      ExecStart=/usr/local/sbin/thems-home {{ edge_status_port }} {{ edge_run }}
    mode: "0644"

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

- name: Keep nginx and thems-home running, with graceful shutdown
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: nginx.service
        probe: http://127.0.0.1:{{ edge_status_port }}/healthz
        hung_s: 10
        reloads: true
        settings: |
          PIDFile={{ edge_run }}/nginx.pid
          RuntimeDirectory=nginx
          CacheDirectory=nginx
          ExecStop=
          KillSignal=SIGQUIT
          TimeoutStopSec=45
      - unit: thems-home.service
        probe: "cpu:"

- name: Purge pages when WordPress changes them
  ansible.builtin.include_role:
    name: page_purge
  vars:
    page_purge_folder: "{{ edge_cache }}/pages"
    page_purge_url: http://127.0.0.1:{{ edge_status_port }}/thems-purges

- name: Set up GeoDNS
  ansible.builtin.include_tasks: dns.yml
  when: edge_servers | length > 0

- name: Remove PowerDNS if an external DNS provider is used
  ansible.builtin.shell: |
    rm -f /etc/systemd/system/thems.target.d/pdns.service.conf
    systemctl daemon-reload
    systemctl disable --now pdns
    DEBIAN_FRONTEND=noninteractive apt-get -q -y -o DPkg::Lock::Timeout=300 purge pdns-server
  args:
    removes: /usr/sbin/pdns_server
  when: edge_servers | length == 0
