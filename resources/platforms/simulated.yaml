# The platform file of `thems-jobs lab up --simulated`, for hosts that cannot run the lab's VMs. The API works as usual,
# but each VM is only a file. For a real cluster, start from example.yaml.
name: pretend

proxmox:
  endpoints: ["https://127.0.0.1:8006"]
  token_id: thems@pve!jobs
  token_file: token
  ca_file: ca.pem
  pool: shop
  record_vmid: 9000
  nodes: [pve1, pve2]
  memory_reserve_mib: 512

reach:
  simulated: pretended

ssh:
  user: thems
  key_file: ssh_key

balancing:
  vip: 10.77.0.10
  router_id: 77
  balancer_tier: balancer
  web_tier: web

tiers:
  balancer:
    role: balancer
    template: {name: pretend-balancer, vmid: 9010, storage: shared, image: &image "local:import/debian.qcow2"}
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
    template: {name: pretend-web, vmid: 9011, storage: shared, image: *image}
    minimum: 2
    baseline: 2
    maximum: 12
    cores: 1
    memory_mib: 512
    disk_gib: 4
    vmids: 1100-1199
    network: {bridge: vmbr0, addresses: 10.77.1.11-10.77.1.60, prefix: 16, gateway: 10.77.0.1}
    health: {port: 80, path: /healthz}
