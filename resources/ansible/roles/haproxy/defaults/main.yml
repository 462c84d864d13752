# Shared by load balancers and database proxies: HAProxy with a backend list that only thems-balancer writes.
# The including role writes /etc/haproxy/haproxy.cfg, with a frontend that uses haproxy_backend, and runs HAProxy.
haproxy_mode: http
haproxy_frontend: shop
haproxy_backend: web
# HTTP mode: the same servers again, for requests that must not queue for PHP.
haproxy_static_backend: static
haproxy_server_options: check
# The VIPs that this VM may hold.
haproxy_addresses: []
# TCP mode: seconds that sessions may stay on the former writer.
haproxy_grace_s: 1.0
