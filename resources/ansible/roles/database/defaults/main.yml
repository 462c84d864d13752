# From the platform file: flavour (mariadb or percona), cluster_name, port, addresses (all possible IPs of the tier),
# user, application_user, application_database, gcache_mib, max_connections, memory_mib, cores.
# Secrets are paths on the control node.
database_settings: {}
database_secrets: {}
database_password: "{{ lookup('file', database_secrets.password_file) }}"
database_application_password: "{{ lookup('file', database_secrets.application_password_file) }}"
database_address: "{{ ansible_host }}"
database_member: "{{ inventory_hostname }}"

# The fraction of RAM for the InnoDB buffer pool. The rest is for sessions, Galera's queues and the OS.
database_buffer_pool_ratio: 0.5
# 1: each transaction is durable on its member once acknowledged. 2: if all members lose power, up to a second is lost.
database_flush_log_at_commit: 1
database_redo_log_mib: 128
# 0 suffices for reads from the single writer. Sessions that read from another member set this to 1 themselves.
database_sync_wait: 0
# Writes stall during a membership change. Galera retransmits after a second by default, so that takes one to five
# seconds; with these two evs periods, about half a second (findings/galera-joiners-stop-writes.sh). The timeout for
# declaring a member dead is unchanged.
# pc.recovery: after a full outage, the cluster does not bootstrap itself. galera-recover asks the operator.
database_provider_options:
  - gcache.size={{ database_settings.gcache_mib }}M
  - pc.recovery=false
  - evs.keepalive_period=PT0.1S
  - evs.join_retrans_period=PT0.1S
database_check_port: 9200
# The backup account, used over the local socket. Only the members need its password.
database_backup_user: thems_backup
database_backup_password: "{{ ('backup ' ~ database_password) | hash('sha256') }}"

# Differences between MariaDB and Percona XtraDB Cluster.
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
    # Files are read in name order. The package's mysqld.cnf would bootstrap a new cluster, so these must sort last.
    config_files: /etc/mysql/mysql.conf.d/zz-
    account_plugin: WITH auth_socket
    provider: /usr/lib/galera4/libgalera_smm.so
database_parts: "{{ database_flavours[database_settings.flavour] }}"
