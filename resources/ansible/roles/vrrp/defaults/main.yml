# The VRRP instance name in keepalived's log, and the command that checks whether the VM may hold the VIP.
vrrp_name: shop
vrrp_check: /bin/false
# A command whose failure lowers the priority, because the VM cannot serve at the moment. "": none.
vrrp_ready_check: ""
# vrrp_machines lists all possible IPs of the tier, so replacing one VM does not reconfigure the others.
vrrp_address: ""
vrrp_prefix: 24
vrrp_router_id: 51
vrrp_advert_s: 1
vrrp_machines: []
vrrp_peers: "{{ vrrp_machines | reject('equalto', ansible_host) | list }}"
vrrp_source: "{{ ansible_host }}"
# Read by the first task of converge.yml.
vrrp_interface: "{{ thems_machine.stdout.split()[1] }}"
# The same on all VMs.
vrrp_priority: 100
