# yaml-language-server: $schema=platform.schema.json
# An example platform file. Every key is described in docs/reference/configuration.md. Copy and adapt it, then run:
#     thems-jobs validate --platform yours.yaml  # offline
#     thems-jobs doctor --platform yours.yaml    # checks access and prerequisites; changes nothing
# For completion in your editor: thems-jobs validate --schema > platform.schema.json
# Paths are relative to this file. It holds no secrets, only their paths. Commented sections are optional.

name: shop # prefix of all VM names: never change it
time_zone: Europe/Warsaw

proxmox:
  endpoints:
    - https://pve1.example.com:8006
    - https://pve2.example.com:8006
    - https://pve3.example.com:8006
  token_id: thems@pve!jobs
  token_file: /etc/thems-jobs/token # chmod 600
  ca_file: /etc/thems-jobs/pve-root-ca.pem
  pool: shop
  record_vmid: 90000 # a diskless VM that holds the platform's state
  nodes: [pve1, pve2, pve3]
  memory_reserve_mib: 8192

ssh:
  user: thems
  key_file: /etc/thems-jobs/ssh_key

# Who may reach SSH; by default, all but the platform's own VMs: docs/reference/ports.md.
# firewall:
#   control_networks: [198.51.100.0/28]

# Load balancers: docs/how-to/tls.md, page-cache.md and rate-limiting.md.
balancing:
  vip: 192.0.2.10
  router_id: 51 # VRRP: unique in this platform
  balancer_tier: balancer
  web_tier: web
  # TLS with Let's Encrypt, or with your own certificate:
  # https: {acme: {account_key_file: /etc/thems-jobs/acme-key}, extra_domains: [www.shop.example.com]}
  # https: {certificate_file: /etc/thems-jobs/certificate.pem}
  # page_cache_ttl_s: 3600
  # rate_limits: {login: 50}
  # rate_limit_allowlist: [203.0.113.0/24]
  # trusted_proxies: [198.51.100.0/24]

database:
  max_connections: 1000
  reserved_connections: 50
  # A managed Galera cluster (docs/reference/database.md). Uncomment the tiers `db` and `proxy`, too.
  # cluster:
  #   tier: db
  #   proxy_tier: proxy
  #   vip: 192.0.2.20
  #   router_id: 52
  #   flavour: mariadb
  #   proxy: haproxy
  #   ca_file: /etc/thems-jobs/database-ca.pem
  #   ca_key_file: /etc/thems-jobs/database-ca.key
  #   password_file: /etc/thems-jobs/database-password
  #   application:
  #     database: shop
  #     user: shop
  #     password_file: /etc/thems-jobs/shop-database-password
  #   gcache_mib: 4096
  #   # Backups go to a directory or, encrypted, to a bucket (docs/how-to/backup-and-restore.md).
  #   backup: {folder: /srv/backups/shop, keep_daily: 14, keep_weekly: 9, keep_monthly: 12}
  #   # backup: {bucket: backups, encryption_key_file: /etc/thems-jobs/backup-key}

# Object storage (docs/how-to/object-store.md). Uncomment the tier `store`, too.
# store:
#   key_file: /etc/thems-jobs/store-key
#   buckets:
#     uploads: {public: true, version_retention_days: 30, path: /wp-content/uploads/}
#     releases: {}
#     shop-files: {}
#     backups: {object_lock_days: 14}
#   # For an external S3 service, set `endpoint` and `user` instead of `cluster`, and `shop.uploads.key_file`.
#   cluster: # SeaweedFS; for MinIO, see docs/how-to/minio.md
#     tier: store
#     ca_file: /etc/thems-jobs/store-ca.pem
#     ca_key_file: /etc/thems-jobs/store-ca.key
#     metadata_backup_folder: /srv/backups/shop
#     users:
#       shop: [uploads, shop-files]
#   # Offsite replica (docs/how-to/disaster-recovery.md).
#   # replica: {endpoint: "https://s3.example.net", user: shop-replica, key_file: /etc/thems-jobs/replica-key}

# Log server (docs/how-to/logs.md). Uncomment the tier `monitor`, too.
# logs:
#   tier: monitor
#   vip: 192.0.2.30
#   router_id: 53
#   ca_file: /etc/thems-jobs/logs-ca.pem
#   ca_key_file: /etc/thems-jobs/logs-ca.key
#   retention_days: 30
#   backup_folder: /srv/backups/shop-logs
#   # report_to: [anna@example.com]

# Monitoring (docs/how-to/monitoring.md). Zabbix runs on the log server, unless `url` names an existing server.
# zabbix:
#   key_file: /etc/thems-jobs/zabbix-key
#   # url: https://zabbix.example.com
#   # token_file: /etc/thems-jobs/zabbix-token
#   telegram: {token_file: /etc/thems-jobs/telegram-token, chat: -1001234567890}
#   watchdog_email: ops@example.com
#   runbook_url: "https://git.example.com/thems-jobs/blob/main/docs/runbooks/{name}.md"

# WordPress (docs/how-to/deploy-wordpress.md). Requires database.cluster.
# shop:
#   url: https://shop.example.com
#   manifest: /srv/shop-site/site.yaml # start from resources/wordpress/site.yaml
#   key_file: /etc/thems-jobs/shop-key
#   administrator: {name: anna, email: anna@example.com, password_file: /etc/thems-jobs/administrator-password}
#   cache_folder: /var/cache/thems-jobs/releases
#   smtp_relay: mail.example.com:25
#   # smtp_login: {user: shop@example.com, password_file: /etc/thems-jobs/smtp-password}
#   # repository: {url: "ssh://git@git.example.com/shop/site.git", key_file: /etc/thems-jobs/site-key}
#   # release_bucket: releases
#   # uploads: {public_bucket: uploads, private_bucket: shop-files, user: shop}
#   # vulnerability_feed:
#   #   url: https://www.wordfence.com/api/intelligence/v3/vulnerabilities/production
#   #   key_file: /etc/thems-jobs/wordfence

# Edge caches (docs/how-to/edge-caches.md).
# edges: # requires balancing.https
#   hosts:
#     edge-us: {address: 203.0.113.10, host_key: "ssh-ed25519 AAAA…", countries: [US, CA]}
#     edge-br: {address: 203.0.113.20, host_key: "ssh-ed25519 AAAA…", countries: [BR, AR]}
#   # dns: {domain: example.com, geoip_file: /etc/thems-jobs/countries.mmdb}

# Notifications about runs: one Apprise URL per line (https://github.com/caronc/apprise). Test: thems-jobs alert --test
# notifications:
#   urls_file: /etc/thems-jobs/notification-urls

# Add web servers within seconds when demand rises, and remove them after a cooldown. Default: off.
# autoscaling:
#   maximum: 8
#   cooldown_s: 900

tiers:
  balancer:
    role: balancer
    template:
      name: shop-balancer
      vmid: 90010
      storage: ceph-vm # shared by all nodes
      image: &image local:import/debian-13-genericcloud-amd64.qcow2
    minimum: 1 # in service at all times
    baseline: 2 # outside events
    maximum: 3
    cores: 2
    memory_mib: 2048
    disk_gib: 16
    # Both ranges are dedicated to the tier, and need at least maximum + 1 entries.
    vmids: 91000-91019
    network: {bridge: vmbr0, addresses: 192.0.2.11-192.0.2.14, prefix: 24, gateway: 192.0.2.1}
    placement: strict-spread # never two on one node
    health: {port: 8404, path: /healthz}

  web:
    role: web
    template: {name: shop-web, vmid: 90011, storage: ceph-vm, image: *image}
    minimum: 2
    baseline: 4
    maximum: 24
    cores: 4
    memory_mib: 8192
    disk_gib: 32
    vmids: 91100-91199
    network: {bridge: vmbr0, addresses: 192.0.2.101-192.0.2.140, prefix: 24, gateway: 192.0.2.1}
    health: {port: 80, path: /healthz}
    php_workers: 24
    # php_extensions: [ldap]
    # warm_pool: 4

  # store:
  #   role: store
  #   template: {name: shop-store, vmid: 90014, storage: ceph-vm, image: *image}
  #   minimum: 3 # tolerates the loss of one VM
  #   baseline: 3
  #   maximum: 5
  #   cores: 4
  #   memory_mib: 8192
  #   disk_gib: 500 # every object is on two VMs; keep a third free for re-replication
  #   vmids: 92030-92049
  #   network: {bridge: vmbr0, addresses: 192.0.2.161-192.0.2.169, prefix: 24, gateway: 192.0.2.1}
  #   placement: strict-spread
  #   health: {port: 8333, path: /healthz} # the S3 port

  # monitor:
  #   role: monitor
  #   template: {name: shop-monitor, vmid: 90015, storage: ceph-vm, image: *image}
  #   minimum: 1 # a single VM, upgraded in place
  #   baseline: 1
  #   maximum: 1
  #   cores: 2
  #   memory_mib: 2048
  #   disk_gib: 100 # the logs of a million requests take 30 MB
  #   vmids: 92050-92059
  #   network: {bridge: vmbr0, addresses: 192.0.2.31-192.0.2.34, prefix: 24, gateway: 192.0.2.1}
  #   health: {port: 8404, path: /healthz}

  # db:
  #   role: database
  #   template: {name: shop-db, vmid: 90012, storage: ceph-vm, image: *image}
  #   minimum: 3
  #   baseline: 3 # odd, for quorum
  #   maximum: 5
  #   cores: 8
  #   memory_mib: 32768
  #   disk_gib: 200
  #   vmids: 92000-92019
  #   network: {bridge: vmbr0, addresses: 192.0.2.151-192.0.2.159, prefix: 24, gateway: 192.0.2.1}
  #   placement: strict-spread
  #   health: {port: 9200, path: /} # 200 only while the member is synced and accepts queries

  # proxy:
  #   role: proxy
  #   template: {name: shop-proxy, vmid: 90013, storage: ceph-vm, image: *image}
  #   minimum: 1
  #   baseline: 2
  #   maximum: 3
  #   cores: 2
  #   memory_mib: 2048
  #   disk_gib: 16
  #   vmids: 92020-92029
  #   network: {bridge: vmbr0, addresses: 192.0.2.21-192.0.2.24, prefix: 24, gateway: 192.0.2.1}
  #   placement: strict-spread
  #   health: {port: 8404, path: /healthz}
