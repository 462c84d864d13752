# The shop's domains, primary first.
edge_names: []
# HOST:PORT of the origin (the load balancers), for HTTPS and for HTTP.
edge_origin: ""
edge_origin_http: ""
# The CA bundle that verifies the origin's certificate.
edge_ca_bundle: "{{ edge_texts ~ '/home-ca.pem' if edge_origin_ca else '/etc/ssl/certs/ca-certificates.crt' }}"
edge_origin_ca: ""

# The edges' names as authoritative DNS servers. []: an external DNS provider is used.
edge_servers: []
# The zones that they serve.
edge_zones: []
# All edges: IP address to the countries that it serves.
edge_countries: {}
# Path of the GeoIP database on the control node.
edge_countries_file: ""

edge_port: 80
edge_https_port: 443
# Listens on localhost only.
edge_status_port: 8404
edge_dns_port: 53
edge_dns: /etc/powerdns
edge_dns_run: /run/pdns
edge_certificate: /etc/thems-edge/shop.pem
edge_texts: /etc/thems-edge
edge_run: /run/nginx
edge_cache: /var/cache/nginx
# Cache size on disk. The cache is disposable.
edge_disk_gib: 20

# The Host headers whose pages are cached. []: the origin has no page cache, so the edge has none.
edge_pages_hosts: []
# The longest page TTL, in seconds.
edge_pages_s: 14400
# Whether to report page views to the origin, for the access log.
edge_reports_views: false
# TTL of media and static files.
edge_files_s: 300
# Response timeout of the origin.
edge_origin_timeout_s: 130
# URL paths of the uploads.
edge_media_paths: []
# Extensions of static files that PHP never generates: a subset of those in the role `web` (shop.conf.j2).
edge_files: [css, js, png, jpg, jpeg, gif, webp, avif, svg, woff, woff2]
# Video and audio are requested in ranges, so they are cached in slices.
edge_stream_extensions: [mp4, m4v, mov, webm, ogv, mp3, m4a, ogg]

# The jobs copy these from the defaults of the role `balancer` (balancer_cache_bypass_cookies and so on).
edge_cache_bypass_cookies: []
edge_cache_ignored_cookies: []
edge_tracking_params: {}
edge_cache_key_maps: ""
