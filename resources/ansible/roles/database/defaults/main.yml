# Values from the platform file, as one variable: flavour (mariadb or percona), cluster_name, port, addresses (every one
# that a machine of the tier may ever have), user, application_user, application_database, gcache_mib, max_connections,
# memory_mib, cores. Secrets are paths on the machine that runs the jobs.
database_settings: {}
database_secrets: {}
database_password: "{{ lookup('file', database_secrets.password_file) }}"
database_application_password: "{{ lookup('file', database_secrets.application_password_file) }}"
database_address: "{{ ansible_host }}"
database_member: "{{ inventory_hostname }}"

# The share of memory for InnoDB's pages; the rest is for sessions, Galera's queues and the system.
database_buffer_pool_ratio: 0.5
# 1: each transaction is durable on its member once acknowledged. 2: if all members lose power, up to a second is lost.
database_flush_log_at_commit: 1
database_redo_log_mib: 128
# 0: reads from the one writer see everything written. Sessions that read from another member set this to 1 themselves.
database_sync_wait: 0
# Nobody writes while the members agree on who is there. Galera repeats its messages after a second, so that takes one
# to five seconds; with both evs periods, about half a second (findings/galera-joiners-stop-writes.sh). When a silent member
# counts as dead stays as it is.
# pc.recovery: members that all lost power do not make a cluster by themselves: galera-recover asks a person.
database_provider_options:
  - gcache.size={{ database_settings.gcache_mib }}M
  - pc.recovery=false
  - evs.keepalive_period=PT0.1S
  - evs.join_retrans_period=PT0.1S
database_check_port: 9200
# Backups use this account, through the machine's own socket. Only the members need its password.
database_backup_user: thems_backup
database_backup_password: "{{ ('backup ' ~ database_password) | hash('sha256') }}"

# What differs between the two flavours.
database_flavours:
  mariadb:
    packages: [mariadb-server, mariadb-backup, galera-4, rsync, socat, openssl]
    unit: mariadb
    bootstrap_unit: ""
    program: /usr/sbin/mariadbd
    client: /usr/bin/mariadb
    backup: /usr/bin/mariadb-backup
    config_files: /etc/mysql/mariadb.conf.d/
    account_plugin: VIA unix_socket
    provider: /usr/lib/galera/libgalera_smm.so
  percona:
    packages: [percona-xtradb-cluster-server, percona-xtradb-cluster-client, percona-xtrabackup-80, socat, openssl]
    unit: mysql
    bootstrap_unit: mysql@bootstrap
    program: /usr/sbin/mysqld
    client: /usr/bin/mysql
    backup: /usr/bin/xtrabackup
    # The server reads these files by name. The package's own mysqld.cnf would start a new cluster, so ours come last.
    config_files: /etc/mysql/mysql.conf.d/zz-
    account_plugin: WITH auth_socket
    provider: /usr/lib/galera4/libgalera_smm.so
database_parts: "{{ database_flavours[database_settings.flavour] }}"
