# haproxy (in mode tcp) or proxysql.
proxy_flavour: haproxy
# The database port for the web servers, and the health check port.
proxy_port: 3306
proxy_health_port: 8404
proxy_health_path: /healthz
proxy_vrrp_address: ""
proxy_connections: 4000

# Health check of the database nodes (clustercheck). After a failure, the next check follows sooner.
proxy_check_port: 9200
proxy_check: >-
  check port {{ proxy_check_port }} inter 1s fastinter 300ms fall 2 rise 2 on-marked-down shutdown-sessions
# In seconds: how long sessions may stay on the former writer (with ProxySQL, only those that it cannot move), and
# the idle timeout, which equals the database's wait_timeout.
proxy_grace_s: "{{ (proxy_flavour == 'proxysql') | ternary(5.0, 1.0) }}"
proxy_idle_limit_s: 28800

proxy_program_file: /usr/bin/proxysql
proxy_minimum_version: 3.0.10
# ProxySQL: Galera hostgroups, admin interface and credentials.
proxy_writer_group: 10
proxy_backup_writer_group: 12
proxy_reader_group: 11
proxy_offline_group: 9999
proxy_admin_port: 6032
proxy_monitor_interval_ms: 1000
proxy_admin_password: "{{ lookup('file', database_secrets.proxysql_password_file) }}"
proxy_monitor_password: "{{ lookup('file', database_secrets.password_file) }}"
proxy_application_password: "{{ lookup('file', database_secrets.application_password_file) }}"
# ProxySQL's data directory, which also holds its certificate.
proxy_folder: /var/lib/proxysql

# Checks whether the VM may hold the VIP.
proxy_vrrp_check:
  haproxy: /usr/local/sbin/thems-http-200 {{ proxy_health_port }} {{ proxy_health_path }}
  # Wait for the server greeting, because a hung process keeps its port open.
  proxysql: /usr/bin/timeout 1 /bin/bash -c 'read -r -N 1 </dev/tcp/127.0.0.1/{{ proxy_port }}'
# Checks whether a writer is available.
proxy_vrrp_ready_check: /usr/local/sbin/thems-http-200 {{ proxy_health_port }} /writer
