# The template includes the database and its schema, so a new VM starts monitoring within seconds. No login is
# possible until converge.yml has created the accounts.
- name: Create the configuration directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: [/etc/mysql/mariadb.conf.d, /etc/zabbix/zabbix_server.conf.d, /etc/thems-zabbix]

- name: Write the configuration before the packages start their services
  ansible.builtin.template:
    src: "{{ item.src }}.j2"
    dest: "{{ item.dest }}"
    mode: "0644"
  loop:
    - src: database.cnf
      dest: /etc/mysql/mariadb.conf.d/90-thems-zabbix.cnf
    - src: server.conf
      dest: /etc/zabbix/zabbix_server.conf.d/thems.conf
    - src: page.php
      dest: /etc/zabbix/zabbix.conf.php
    - src: pool.conf
      dest: /etc/thems-zabbix/php-fpm.conf
    - src: nginx.conf
      dest: /etc/thems-zabbix/nginx.conf
    - src: thems-zabbix-php.service
      dest: /etc/systemd/system/thems-zabbix-php.service
    - src: thems-zabbix-page.service
      dest: /etc/systemd/system/thems-zabbix-page.service
    - src: thems-zabbix-accounts.service
      dest: /etc/systemd/system/thems-zabbix-accounts.service
  loop_control:
    label: "{{ item.dest }}"
  notify: Restart Zabbix

- name: Install Zabbix
  ansible.builtin.include_role:
    name: zabbix_agent
    tasks_from: install
  vars:
    zabbix_agent_wanted: [zabbix-server-mysql, zabbix-frontend-php, mariadb-server, php-fpm, php-mysql, nginx, locales]

# Listed in locale.gen, so that it survives an upgrade of the package locales.
- name: Generate the web UI's locale
  ansible.builtin.shell: |
    set -eu
    case "$(locale -a)" in *en_US.utf8*) exit 0 ;; esac
    echo 'en_US.UTF-8 UTF-8' >> /etc/locale.gen
    locale-gen
  register: zabbix_server_locale
  changed_when: zabbix_server_locale.stdout | length > 0
  notify: Restart Zabbix

- name: Install thems-zabbix (schema and accounts)
  ansible.builtin.copy:
    src: "{{ thems_programs }}/thems-zabbix"
    dest: /usr/local/sbin/thems-zabbix
    mode: "0755"

# The packages' default nginx and PHP-FPM services would only waste RAM.
- name: Load the Zabbix schema
  ansible.builtin.shell: |
    set -eu
    cd /lib/systemd/system
    systemctl disable --now --quiet nginx.service php*-fpm.service
    [ ! -e /var/lib/mysql/zabbix/thems_data.frm ] || exit 0
    systemctl stop zabbix-server.service
    systemctl daemon-reload
    systemctl restart mariadb.service
    thems-zabbix schema
    echo filled
  register: zabbix_server_filled
  changed_when: zabbix_server_filled.stdout | length > 0

- name: Keep the Zabbix services running, and clear the credentials when sealing
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: mariadb.service
        probe: run:mariadb-admin ping
        hung_s: 120
      - unit: zabbix-server.service
        probe: zabbix://127.0.0.1:10051
        hung_s: 60
        restart_s: 300  # MariaDB's turn comes first
        settings: |
          [Unit]
          After=mariadb.service
      - unit: thems-zabbix-php.service
        probe: fastcgi:/run/thems-zabbix/php.sock
        hung_s: 60
        restart_s: 300
      - unit: thems-zabbix-page.service
        probe: http://127.0.0.1:{{ zabbix_server_page_port }}
      - unit: thems-zabbix-accounts.service
        settings: Restart=on-failure
    base_seal_commands: rm -f /etc/thems-zabbix/accounts.json /etc/thems-zabbix/*-token
