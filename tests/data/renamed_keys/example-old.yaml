# example.yaml with all optional sections and every renamed key, before the keys were renamed. Do not edit.
name: shop
time_zone: Europe/Warsaw
keep_old_hours: 20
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
  address: 192.0.2.10
  router_id: 51
  balancer_tier: balancer
  web_tier: web
  admit_weight: 10
  port: 80
  https:
    authority: {key_file: acme-key, url: 'https://acme.example.com/dir'}
    names: [www.shop.example.com]
    only_s: 600
  page_memory_s: 10
  limits: {password: 5, login: 30}
  unlimited: [203.0.113.0/24]
  in_front: [198.51.100.0/24]
database:
  max_connections: 1000
  reserved_connections: 50
  cluster:
    tier: db
    proxy_tier: proxy
    address: 192.0.2.20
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
    backup: {bucket: backups, key_file: backup-key, fresh_s: 1800}
store:
  key_file: /etc/thems-jobs/store-key
  buckets:
    uploads: {public: true, old_versions_days: 30, path: /wp-content/uploads/}
    releases: {}
    shop-files: {}
    backups: {locked_days: 14}
  cluster:
    tier: store
    ca_file: /etc/thems-jobs/store-ca.pem
    ca_key_file: /etc/thems-jobs/store-ca.key
    names_folder: /srv/backups/shop
    users:
      shop: [uploads, shop-files]
  copy: {endpoint: 'https://s3.example.net', key_file: replica-key}
logs: {tier: monitor, address: 192.0.2.30, router_id: 53, ca_file: /etc/thems-jobs/logs-ca.pem, ca_key_file: /etc/thems-jobs/logs-ca.key,
  programs: /opt/victoria-logs, kept_days: 30, backup_folder: /srv/backups/shop-logs}
zabbix:
  key_file: /etc/thems-jobs/zabbix-key
  telegram: {token_file: /etc/thems-jobs/telegram-token, chat: -1001234567890, address: 'https://telegram.example.com'}
  mail_to: ops@example.com
  address: https://zabbix.example.com
  token_file: zabbix-token
shop:
  address: https://shop.example.com
  site: /srv/shop-site/site.yaml
  key_file: /etc/thems-jobs/shop-key
  administrator: {name: anna, email: anna@example.com, password_file: /etc/thems-jobs/administrator-password}
  folder: /var/cache/thems-jobs/releases
  mail_relay: mail.example.com:25
  advisories: {url: 'https://feed.example.com'}
  mail_login: {user: shop, password_file: smtp-password}
  bucket: releases
  uploads: {pictures: uploads, others: shop-files, user: shop, address: 'https://static.example.com'}
messages:
  addresses_file: /etc/thems-jobs/messages
  about: [halted, refused, degraded]
timeouts: {api_s: 30, clone_s: 1200, boot_s: 300, converge_s: 900, up_s: 60, drain_s: 600, stop_s: 180, backup_s: 3600,
  destroy_s: 300, lease_s: 120, patience_s: 90, turn_s: 3600, sync_s: 3600}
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
    ready: 4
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
  home: 198.51.100.10
  disk_gib: 30
  hosts:
    edge-us:
      address: 203.0.113.10
      host_key: ssh-ed25519 AAAA
      countries: [US]
    edge-br:
      address: 203.0.113.20
      host_key: ssh-ed25519 AAAA
      countries: [BR]
  dns: {domain: example.com, countries_file: countries.mmdb}
reach: {pretended: vms}
