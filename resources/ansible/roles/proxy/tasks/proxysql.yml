# If ProxySQL started before converge.yml, it would create default settings, credentials and certificates.
- name: Check whether ProxySQL is installed
  ansible.builtin.stat:
    path: "{{ proxy_program_file }}"
    get_checksum: false
  register: proxy_program

- name: Mask ProxySQL before the first installation
  ansible.builtin.systemd_service:
    name: proxysql
    masked: true
  when: not proxy_program.stat.exists

# The makers' package. An installed ProxySQL is never changed: that would restart it, on all proxies at once.
- name: Install ProxySQL, and a client for its admin interface
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: "{{ ['python3-pymysql'] + ([] if proxy_program.stat.exists else ['proxysql']) }}"

- name: Require a ProxySQL without known vulnerabilities
  ansible.builtin.import_tasks: proxysql-version.yml

- name: Install thems-proxysql
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-proxysql"
    dest: /usr/local/sbin/thems-proxysql
    mode: "0755"
  register: proxy_watcher

- name: Install the single-writer guard and its health endpoint
  ansible.builtin.template:
    src: thems-proxysql-watch.service.j2
    dest: /etc/systemd/system/thems-proxysql-watch.service
    mode: "0644"
  register: proxy_watch
  changed_when: proxy_watch is changed or proxy_watcher is changed
  notify: Restart the ProxySQL single-writer guard

- name: Unmask ProxySQL, which converge.yml starts
  ansible.builtin.systemd_service:
    name: proxysql
    masked: false
    enabled: "{{ proxy_program.stat.exists | ternary(omit, false) }}"

- name: Keep ProxySQL and the single-writer guard running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: proxysql.service
        probe: tcp://127.0.0.1:{{ proxy_port }}
      - unit: thems-proxysql-watch.service
        probe: http://127.0.0.1:{{ proxy_health_port }}{{ proxy_health_path }}
    base_seal_commands: rm -f {{ proxy_folder }}/proxysql.db {{ proxy_folder }}/proxysql-*.pem
