# example.yaml with all optional sections.
name: shop
time_zone: Europe/Warsaw
rollback_retention_hours: 20
proxmox:
  endpoints: ['https://pve1.example.com:8006', 'https://pve2.example.com:8006', 'https://pve3.example.com:8006']
  token_id: thems@pve!jobs
  token_file: /etc/thems-jobs/token
  ca_file: /etc/thems-jobs/pve-root-ca.pem
  pool: shop
  record_vmid: 90000
  nodes: [pve1, pve2, pve3]
  clones_per_storage: 4
  memory_reserve_mib: 8192
  cpu_overcommit_ratio: 4.0
ssh: {user: thems, key_file: /etc/thems-jobs/ssh_key}
balancing:
  vip: 192.0.2.10
  router_id: 51
  balancer_tier: balancer
  web_tier: web
  initial_weight: 10
  port: 80
  https:
    acme: {account_key_file: acme-key, directory_url: 'https://acme.example.com/dir'}
    extra_domains: [www.shop.example.com]
    hsts_max_age_s: 600
  page_cache_ttl_s: 10
  rate_limits: {password_reset: 5, login: 30}
  rate_limit_allowlist: [203.0.113.0/24]
  trusted_proxies: [198.51.100.0/24]
database:
  max_connections: 1000
  reserved_connections: 50
  cluster:
    tier: db
    proxy_tier: proxy
    vip: 192.0.2.20
    router_id: 52
    flavour: percona
    proxy: proxysql
    port: 3306
    ca_file: /etc/thems-jobs/database-ca.pem
    ca_key_file: /etc/thems-jobs/database-ca.key
    user: thems
    password_file: /etc/thems-jobs/database-password
    application: {database: shop, user: shop, password_file: /etc/thems-jobs/shop-database-password}
    proxysql_user: thems
    proxysql_password_file: /etc/thems-jobs/proxysql-password
    gcache_mib: 4096
    sample_s: 2.0
    receive_queue_limit: 10.0
    flow_control_limit_ratio: 0.05
    backup: {bucket: backups, encryption_key_file: backup-key, max_age_s: 1800}
store:
  key_file: /etc/thems-jobs/store-key
  buckets:
    uploads: {public: true, version_retention_days: 30, path: /wp-content/uploads/}
    releases: {}
    shop-files: {}
    backups: {object_lock_days: 14}
  cluster:
    tier: store
    ca_file: /etc/thems-jobs/store-ca.pem
    ca_key_file: /etc/thems-jobs/store-ca.key
    metadata_backup_folder: /srv/backups/shop
    users:
      shop: [uploads, shop-files]
  replica: {endpoint: 'https://s3.example.net', key_file: replica-key}
logs: {tier: monitor, vip: 192.0.2.30, router_id: 53, ca_file: /etc/thems-jobs/logs-ca.pem, ca_key_file: /etc/thems-jobs/logs-ca.key,
  binaries_folder: /opt/victoria-logs, retention_days: 30, backup_folder: /srv/backups/shop-logs}
zabbix:
  key_file: /etc/thems-jobs/zabbix-key
  telegram: {token_file: /etc/thems-jobs/telegram-token, chat: -1001234567890, url: 'https://telegram.example.com'}
  watchdog_email: ops@example.com
  url: https://zabbix.example.com
  token_file: zabbix-token
shop:
  url: https://shop.example.com
  manifest: /srv/shop-site/site.yaml
  key_file: /etc/thems-jobs/shop-key
  administrator: {name: anna, email: anna@example.com, password_file: /etc/thems-jobs/administrator-password}
  cache_folder: /var/cache/thems-jobs/releases
  smtp_relay: mail.example.com:25
  vulnerability_feed: {url: 'https://feed.example.com'}
  smtp_login: {user: shop, password_file: smtp-password}
  release_bucket: releases
  uploads: {public_bucket: uploads, private_bucket: shop-files, user: shop, url: 'https://static.example.com'}
notifications:
  urls_file: /etc/thems-jobs/messages
  outcomes: [halted, refused, degraded]
timeouts: {api_s: 30, clone_s: 1200, boot_s: 300, converge_s: 900, health_check_s: 60, drain_s: 600, stop_s: 180,
  proxmox_backup_s: 3600, destroy_s: 300, lease_s: 120, gate_s: 90, lock_wait_s: 3600, state_transfer_s: 3600}
tiers:
  balancer:
    role: balancer
    template: {name: shop-balancer, vmid: 90010, storage: ceph-vm, image: 'local:import/debian-13-genericcloud-amd64.qcow2',
      max_age_days: 35, keep_templates: 2}
    minimum: 1
    baseline: 2
    maximum: 3
    cores: 2
    memory_mib: 2048
    disk_gib: 16
    cpu: x86-64-v2-AES
    vmids: 91000-91019
    network: {bridge: vmbr0, addresses: 192.0.2.11-192.0.2.14, prefix: 24, gateway: 192.0.2.1}
    placement: strict-spread
    health: {port: 8404, path: /healthz, status: 200}
  web:
    role: web
    template: {name: shop-web, vmid: 90011, storage: ceph-vm, image: 'local:import/debian-13-genericcloud-amd64.qcow2'}
    minimum: 2
    baseline: 4
    maximum: 24
    cores: 4
    memory_mib: 8192
    disk_gib: 32
    vmids: 91100-91199
    network: {bridge: vmbr0, addresses: 192.0.2.101-192.0.2.140, prefix: 24, gateway: 192.0.2.1}
    placement: spread
    health: {port: 80, path: /healthz}
    php_workers: 24
    warm_pool: 4
  store:
    role: store
    template: {name: shop-store, vmid: 90014, storage: ceph-vm, image: 'local:import/debian-13-genericcloud-amd64.qcow2'}
    minimum: 3
    baseline: 3
    maximum: 5
    cores: 4
    memory_mib: 8192
    disk_gib: 500
    vmids: 92030-92049
    network: {bridge: vmbr0, addresses: 192.0.2.161-192.0.2.169, prefix: 24, gateway: 192.0.2.1}
    placement: strict-spread
    health: {port: 8333, path: /healthz}
  monitor:
    role: monitor
    template: {name: shop-monitor, vmid: 90015, storage: ceph-vm, image: 'local:import/debian-13-genericcloud-amd64.qcow2'}
    minimum: 1
    baseline: 1
    maximum: 1
    cores: 2
    memory_mib: 2048
    disk_gib: 100
    vmids: 92050-92059
    network: {bridge: vmbr0, addresses: 192.0.2.31-192.0.2.34, prefix: 24, gateway: 192.0.2.1}
    health: {port: 8404, path: /healthz}
  db:
    role: database
    template: {name: shop-db, vmid: 90012, storage: ceph-vm, image: 'local:import/debian-13-genericcloud-amd64.qcow2'}
    minimum: 3
    baseline: 3
    maximum: 5
    cores: 8
    memory_mib: 32768
    disk_gib: 200
    vmids: 92000-92019
    network: {bridge: vmbr0, addresses: 192.0.2.151-192.0.2.159, prefix: 24, gateway: 192.0.2.1}
    placement: strict-spread
    health: {port: 9200, path: /}
  proxy:
    role: proxy
    template: {name: shop-proxy, vmid: 90013, storage: ceph-vm, image: 'local:import/debian-13-genericcloud-amd64.qcow2'}
    minimum: 1
    baseline: 2
    maximum: 3
    cores: 2
    memory_mib: 2048
    disk_gib: 16
    vmids: 92020-92029
    network: {bridge: vmbr0, addresses: 192.0.2.21-192.0.2.24, prefix: 24, gateway: 192.0.2.1}
    placement: strict-spread
    health: {port: 8404, path: /healthz}
edges:
  origin: 198.51.100.10
  cache_gib: 30
  hosts:
    edge-us:
      address: 203.0.113.10
      host_key: ssh-ed25519 AAAA
      countries: [US]
    edge-br:
      address: 203.0.113.20
      host_key: ssh-ed25519 AAAA
      countries: [BR]
  dns: {domain: example.com, geoip_file: countries.mmdb}
reach: {simulated: vms}
