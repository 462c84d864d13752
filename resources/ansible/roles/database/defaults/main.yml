# From the platform file: flavour (mariadb or percona), cluster_name, port, addresses (all possible IPs of the tier),
# user, application_user, application_database, gcache_mib, max_connections, memory_mib, cores.
# Secrets are paths on the control node.
database_settings: {}
database_secrets: {}
database_disk_gib: 4
# The binlog archive; empty: no binlog. `upload` is empty if the control node collects the segments, or else has
# endpoints, region, bucket, prefix and user. With a recipient (age), segments are encrypted.
database_binlog: {}
database_binlog_recipient: ""
database_binlog_folder: /var/lib/mysql-binlog
# The archiver needs the files for seconds. They stay this long in case it is down, on a tenth of the disk at most.
database_binlog_expire_s: 21600
database_binlog_total_mib: "{{ database_disk_gib * 1024 // 10 }}"
# The S3 secret key: its own file for an external service, or else derived as in the role store.
database_binlog_secret: >-
  {{ lookup('file', database_secrets.binlog_key_file) if database_secrets.binlog_key_file is defined
  else ('s3 ' ~ database_binlog.upload.user ~ ' ' ~ lookup('file', database_secrets.store_key_file)) | hash('sha256') }}
# IP:PORT of HAProxy's statistics at the VIP, where clustercheck sees a drain. Empty with ProxySQL.
database_proxy_statistics: ""
database_password: "{{ lookup('file', database_secrets.password_file) }}"
database_application_password: "{{ lookup('file', database_secrets.application_password_file) }}"
database_address: "{{ ansible_host }}"
database_member: "{{ inventory_hostname }}"

# The fraction of RAM for the InnoDB buffer pool. The rest is for sessions, Galera's queues and the OS.
database_buffer_pool_ratio: 0.5
# 1: each transaction is durable on its member once acknowledged. 2: if all members lose power, up to a second is lost.
database_flush_log_at_commit: 1
# A sixteenth of the RAM, from 128 MiB to 4 GiB, and at most a twentieth of the disk.
database_redo_log_mib: "{{ [128, [database_settings.memory_mib // 16, database_disk_gib * 1024 // 20, 4096] | min] | max }}"
# Pages a second for background flushing. InnoDB's default of 200 suits one spinning disk.
database_io_capacity: "{{ [database_settings.cores * 250, 2000] | min }}"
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
  - gcs.fc_limit={{ database_fc_limit }}
  - gcs.fc_factor={{ database_fc_factor }}
  - repl.causal_read_timeout=PT{{ database_causal_read_timeout_s }}S
# Flow control: a member pauses all writes when this many write sets wait in its queue. The default of 16 is less than
# one order. This is over a minute of heavy traffic, after which clustercheck has fenced a stuck member.
database_fc_limit: 100000
# The fraction of that limit at which a joiner or former donor reports Synced, and at which paused writes resume. With
# the default of 1, a member would be Synced while far behind.
database_fc_factor: 0.001
# How long a page waits for a lagging reader before it asks the writer. The default is 30.
database_causal_read_timeout_s: 1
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
    binlog: /usr/bin/mariadb-binlog
    dump: /usr/bin/mariadb-dump
    config_files: /etc/mysql/mariadb.conf.d/
    account_plugin: VIA unix_socket
    provider: /usr/lib/galera/libgalera_smm.so
  percona:
    packages: [percona-xtradb-cluster-server, percona-xtradb-cluster-client, socat, openssl]
    unit: mysql
    # Never started here. A member that runs in it, after a bootstrap by hand, is detected and can be stopped.
    bootstrap_unit: mysql@bootstrap
    program: /usr/sbin/mysqld
    client: /usr/bin/mysql
    # The server package's own XtraBackup, which its SST uses. It always matches the server.
    backup: /usr/bin/pxc_extra/pxb-8.4/bin/xtrabackup
    binlog: /usr/bin/mysqlbinlog
    dump: /usr/bin/mysqldump
    # Files are read in name order. The package's mysqld.cnf would bootstrap a new cluster, so these must sort last.
    config_files: /etc/mysql/mysql.conf.d/zz-
    account_plugin: WITH auth_socket
    provider: /usr/lib/galera4/libgalera_smm.so
database_parts: "{{ database_flavours[database_settings.flavour] }}"
