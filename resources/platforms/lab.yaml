# The lab's platform file. `thems-jobs lab up` copies it to the lab's directory, which holds the files named here.
# `lab https` and `lab store` uncomment the lines that start with #https, #store and the store's flavour.
# For a real cluster, start from example.yaml.
name: shop

proxmox:
  endpoints: ["https://10.77.0.1:8006"]
  token_id: thems@pve!jobs
  token_file: token
  ca_file: ca.pem
  pool: shop
  record_vmid: 9000
  nodes: [pve1, pve2]
  clones_per_storage: 4
  memory_reserve_mib: 512

reach:
  netns: netns

ssh:
  user: thems
  key_file: ssh_key

balancing:
  vip: 10.77.0.10
  router_id: 77
  balancer_tier: balancer
  web_tier: web
  # Load tests send thousands of requests from one IP address.
  rate_limit_allowlist: [10.77.0.1]
  #https https:
  #https   port: 8078
  #https   acme:
  #https     account_key_file: authority/account.key
  #https     directory_url: https://10.77.0.1:14000/dir
  #https     ca_file: authority/ca.pem

database:
  max_connections: 151
  cluster:
    tier: db
    proxy_tier: proxy
    vip: 10.77.0.20
    router_id: 78
    ca_file: database-ca.pem
    ca_key_file: database-ca.key
    password_file: database-password
    application: {database: shop, user: shop, password_file: shop-database-password}
    backup: {folder: backups}

# `thems-jobs lab site` writes the manifest. The URL also works on the lab's host.
shop:
  url: http://shop.localhost:8077
  manifest: site/site.yaml
  key_file: shop-key
  administrator: {name: owner, email: admin@shop.example, password_file: administrator-password}
  cache_folder: releases
  # `thems-jobs lab mail` shows the email that the shop has sent.
  smtp_relay: 10.77.0.1:25
  #store uploads: {public_bucket: uploads, private_bucket: shop-files, user: shop}

#store store:
#store   key_file: store-key
#store   buckets:
#store     uploads: {public: true, path: /wp-content/uploads/, version_retention_days: 9}
#store     shop-files: {version_retention_days: 9}
#store   cluster:
#store     tier: store
#store     ca_file: store-ca.pem
#store     ca_key_file: store-ca.key
#store     users: {shop: [uploads, shop-files]}
#seaweedfs     metadata_backup_folder: store-names
#minio     flavour: minio

timeouts:
  api_s: 15
  clone_s: 240
  boot_s: 120
  health_check_s: 30
  drain_s: 90
  stop_s: 60
  destroy_s: 60
  lease_s: 60
  gate_s: 30

tiers:
  balancer:
    role: balancer
    template: {name: shop-balancer, vmid: 9010, storage: shared, image: &image "local:import/debian.qcow2"}
    minimum: 1
    baseline: 2
    maximum: 3
    cores: 1
    memory_mib: 256
    disk_gib: 4
    vmids: 1000-1019
    network: {bridge: vmbr0, addresses: 10.77.2.11-10.77.2.14, prefix: 16, gateway: 10.77.0.1}
    health: {port: 8404, path: /healthz}

  web:
    role: web
    template: {name: shop-web, vmid: 9011, storage: shared, image: *image}
    minimum: 2
    baseline: 2
    maximum: 12
    cores: 1
    memory_mib: 768
    disk_gib: 4
    vmids: 1100-1199
    network: {bridge: vmbr0, addresses: 10.77.1.11-10.77.1.60, prefix: 16, gateway: 10.77.0.1}
    health: {port: 80, path: /healthz}
    php_workers: 4
    demo_pages: true

  db:
    role: database
    template: {name: shop-db, vmid: 9012, storage: shared, image: *image}
    minimum: 3
    baseline: 3
    maximum: 5
    cores: 1
    memory_mib: 512
    disk_gib: 4
    vmids: 1200-1299
    network: {bridge: vmbr0, addresses: 10.77.3.11-10.77.3.19, prefix: 16, gateway: 10.77.0.1}
    health: {port: 9200, path: /}

  proxy:
    role: proxy
    template: {name: shop-proxy, vmid: 9013, storage: shared, image: *image}
    minimum: 1
    baseline: 2
    maximum: 3
    cores: 1
    memory_mib: 256
    disk_gib: 4
    vmids: 1300-1319
    network: {bridge: vmbr0, addresses: 10.77.4.11-10.77.4.14, prefix: 16, gateway: 10.77.0.1}
    health: {port: 8404, path: /healthz}

  #store store:
  #store   role: store
  #store   template: {name: shop-store, vmid: 9014, storage: shared, image: *image}
  #seaweedfs   minimum: 3
  #seaweedfs   baseline: 3
  #minio   minimum: 4
  #minio   baseline: 4
  #store   maximum: 4
  #store   cores: 1
  #store   memory_mib: 1024
  #store   disk_gib: 4
  #store   vmids: 1400-1419
  #store   network: {bridge: vmbr0, addresses: 10.77.5.11-10.77.5.16, prefix: 16, gateway: 10.77.0.1}
  #seaweedfs   health: {port: 8333, path: /healthz}
  #minio   health: {port: 8404, path: /healthz}
