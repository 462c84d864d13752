# Most settings take effect at the member's next start. The jobs schedule restarts, one member at a time.
- name: Write the member configuration, the thems-galera settings and the bootstrap accounts
  ansible.builtin.import_role:
    name: base
    tasks_from: files
  vars:
    base_files_notify: [Apply the dynamic database settings, Restart the binlog archiver]
    base_files:
      - path: "{{ database_parts.config_files }}71-thems-member.cnf"
        text: "{{ lookup('template', 'member-' ~ database_settings.flavour ~ '.cnf.j2') }}"
      - path: /etc/mysql/thems/galera.json
        text: "{{ lookup('template', 'galera.json.j2') }}"
        mode: 600
      - path: /etc/mysql/thems/binlog.json
        text: "{{ lookup('template', 'binlog.json.j2') }}"
        group: mysql
        mode: 640
        before: true
      - path: /etc/mysql/thems/store-ca.pem
        text: "{{ lookup('file', database_secrets.store_ca_file) if database_secrets.store_ca_file is defined else '' }}\n"
      - path: /etc/mysql/thems/accounts.sql
        text: "{{ lookup('template', 'accounts.sql.j2') }}"
        mode: 600
      - path: /etc/mysql/thems/backup.cnf
        text: "{{ lookup('template', 'backup.cnf.j2') }}"
        mode: 600

- name: Issue the member's mTLS certificate
  ansible.builtin.import_role:
    name: base
    tasks_from: certificate
  vars: &certificate
    base_ca_file: "{{ database_secrets.ca_file }}"
    base_ca_key_file: "{{ database_secrets.ca_key_file }}"
    base_certificate_folder: /etc/mysql/thems
    base_certificate_group: mysql
    # The shop connects through HAProxy: to the VIP, and to the web server's own for reads.
    base_certificate_ips: ["{{ database_settings.vip }}", 127.0.0.1]
    base_certificate_load: thems-galera take-certificate

# Always runs, in case an earlier run was killed before this task. Connections stay open.
# shop-ca.pem then tells the jobs with which CA web servers can verify this member.
- name: Load the certificate into a running member
  ansible.builtin.shell: |
    set -eu
    thems-galera take-certificate
    cp /etc/mysql/thems/ca.pem.new /var/lib/thems/shop-ca.pem.new
    sync /var/lib/thems/shop-ca.pem.new
    mv /var/lib/thems/shop-ca.pem.new /var/lib/thems/shop-ca.pem
    sync /var/lib/thems
  changed_when: base_request.stdout | length > 0

- name: Drop the old CA
  ansible.builtin.import_role:
    name: base
    tasks_from: drop-old-ca
  vars: *certificate

# New clusters get the account from accounts.sql, and joiners by state transfer.
- name: Create the Zabbix agent's database account if it is missing
  ansible.builtin.shell: |
    ask() { {{ database_parts.client }} --batch --skip-column-names --connect-timeout=2 "$@"; }
    [ "$(ask --execute "SELECT COUNT(*) FROM mysql.user WHERE User = 'zabbix'" 2> /dev/null)" = 0 ] || exit 0
    ask << 'END'
    {{ lookup('template', 'agent.sql.j2') }}
    END
    echo made
  register: database_agent
  changed_when: database_agent.stdout | length > 0
  when: zabbix_agent_server is defined
