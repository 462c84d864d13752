# Installing the package would start a standalone server with its own data.
- name: Check whether the database is installed
  ansible.builtin.stat:
    path: "{{ database_parts.program }}"
    get_checksum: false
  register: database_program

- name: Mask the service before the first installation
  ansible.builtin.systemd_service:
    name: "{{ database_parts.unit }}"
    masked: true
  when: not database_program.stat.exists

- name: Install the database
  ansible.builtin.include_role:
    name: base
    tasks_from: packages
  vars:
    base_wanted: "{{ database_parts.packages + (['age', 'curl'] if database_binlog else []) }}"

- name: Require Percona XtraDB Cluster 8.4
  ansible.builtin.include_tasks: percona-version.yml
  when: database_settings.flavour == 'percona'

- name: Check the operator's snippets
  ansible.builtin.include_role:
    name: snippets
  vars:
    snippets_server: "{{ database_parts.program }}"
  when: thems_snippets is defined

- name: Unmask the service, which only thems-galera starts
  ansible.builtin.systemd_service:
    name: "{{ database_parts.unit }}"
    masked: false
    enabled: "{{ database_program.stat.exists | ternary(omit, false) }}"

- name: Create the directories for certificates, binlogs and the unit drop-in
  ansible.builtin.file:
    path: "{{ item.path }}"
    state: directory
    owner: "{{ item.owner | default('root') }}"
    group: "{{ item.group | default('root') }}"
    mode: "{{ item.mode | default('0755') }}"
  loop:
    - path: /etc/mysql/thems
      group: mysql
      mode: "0750"
    - path: /etc/systemd/system/{{ database_parts.unit }}.service.d
    - {path: "{{ database_binlog_folder }}", owner: mysql, group: mysql, mode: "0700"}
    - {path: /var/lib/thems-binlog, owner: mysql, group: mysql, mode: "0700"}
  loop_control:
    label: "{{ item.path }}"

# clustercheck keeps its old version until the next boot. On a busy writer, its restart would cause a failover.
- name: Install thems-galera, the binlog archiver and the Galera health endpoint
  ansible.builtin.copy:
    src: "{{ item }}"
    dest: /usr/local/sbin/{{ item | basename }}
    mode: "0755"
  loop:
    - "{{ thems_programs }}/thems-galera"
    - "{{ thems_programs }}/thems-binlog"
    - "{{ thems_programs }}/clustercheck"
  notify: Restart the binlog archiver

- name: Install the SST wrapper that skips the donor's delay
  ansible.builtin.copy:
    src: donor.sh
    dest: /usr/local/sbin/wsrep_sst_mariabackup
    mode: "0755"
  when: database_settings.flavour == 'mariadb'

- name: Write the shared configuration
  ansible.builtin.template:
    src: "{{ item.src }}"
    dest: "{{ item.dest }}"
    mode: "0644"
  loop:
    - src: common-{{ database_settings.flavour }}.cnf.j2
      dest: "{{ database_parts.config_files }}70-thems.cnf"
    - src: unit.conf.j2
      dest: /etc/systemd/system/{{ database_parts.unit }}.service.d/thems.conf
    - src: thems-binlog.service.j2
      dest: /etc/systemd/system/thems-binlog.service
    - src: thems-buffer-pool-dump.service.j2
      dest: /etc/systemd/system/thems-buffer-pool-dump.service
    - src: thems-buffer-pool-dump.timer.j2
      dest: /etc/systemd/system/thems-buffer-pool-dump.timer
  loop_control:
    label: "{{ item.dest }}"
  notify: Reload the database's units

- name: Configure the Galera health endpoint
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: /etc/systemd/system/{{ item }}
    mode: "0644"
  loop: [clustercheck.socket, clustercheck.service]
  notify: Restart clustercheck

# Also after the last snippet was removed, to reset its variables.
- name: Set the dynamic variables of the operator's snippets
  ansible.builtin.command:
    cmd: thems-snippets apply {{ database_parts.program }} {{ database_parts.client }}
    stdin: "{{ thems_snippets | default({}) | to_json }}"
    removes: /usr/local/sbin/thems-snippets

- name: Keep the Galera health endpoint, the binlog archiver and the buffer pool dump running
  ansible.builtin.include_role:
    name: base
    tasks_from: services
  vars:
    base_services:
      - unit: clustercheck.socket
      - unit: clustercheck.service
        probe: http://127.0.0.1:{{ database_check_port }}/
        hung_s: 10
      - unit: thems-buffer-pool-dump.timer
      - unit: thems-binlog.service
      - unit: "{{ database_parts.unit }}.service"
        on_demand: true
        crashes_only: true
    base_seal_commands: |
      systemctl stop {{ database_parts.unit }}.service
      cd /var/lib/mysql
      rm -f auto.cnf grastate.dat gvwstate.dat galera.cache {{ database_binlog_folder }}/binlog.*
