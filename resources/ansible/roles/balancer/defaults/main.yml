# The public HTTP port, and the health check port (which also serves /metrics and statistics at /).
balancer_port: 80
balancer_health_port: 8404
balancer_health_path: /healthz
# Health check of the web servers.
balancer_server_health_path: /healthz
balancer_check: check inter 1s fall 3 rise 2
# Response timeout and client keep-alive timeout, in seconds.
balancer_server_timeout_s: 120
balancer_keep_alive_s: 30
# How long open connections may outlive a reload.
balancer_old_worker_limit_s: 900
balancer_connections: 8000

# The HTTPS port (0: no TLS termination), and the checksum of the certificate.
balancer_https_port: 0
balancer_certificate: ""
# HSTS max-age in seconds.
balancer_hsts_max_age_s: 300
balancer_certificates: /etc/haproxy/certificates
# This file contains `https` once a certificate is installed. Until then, HTTP is not redirected.
balancer_https_flag_file: /etc/haproxy/thems/speaks
# Thumbprint of the ACME account key. "": the certificate comes from a file.
balancer_acme_thumbprint: ""

# The Host header whose pages are cached for anonymous visitors. "": no page cache.
balancer_cache_host: ""
# Additional domains, such as those for other countries.
balancer_cache_names: []
# The longest page TTL in seconds, and the size on disk of the page cache, and again of the cache of static files.
balancer_cache_ttl_s: 14400
balancer_cache_mib: 256
balancer_cache_folder: /var/cache/nginx/pages
balancer_cache_run: /run/nginx
# Prefixes (regular expressions) of cookies that bypass the page cache.
# Sources: WordPress, WooCommerce and the plugins named.
balancer_cache_bypass_cookies:
  - wordpress_
  - wp-
  - wp_
  - woocommerce_
  - comment_author
  - phpsessid
  - thems_
  - edd_  # Easy Digital Downloads
  - yith_  # wishlists
  - tinv_  # wishlists
  - "[^=;]*currency"  # prices in another currency: CURCY, WPML, YayCurrency and others
  - woo-share  # WooCommerce: preview of a "coming soon" shop
  - age_gate  # Age Gate: age confirmed
  - aelia_cs_selected  # Aelia's switcher: prices in another currency
# The edges read the cookie and parameter lists from this file. Do not copy them elsewhere.
# Exceptions to the prefixes above: cookies that only JavaScript or wp-admin reads. As of 2026-12-23.
balancer_cache_ignored_cookies:
  - wp_consent_  # https://wordpress.org/plugins/wp-consent-api/
  - wp-settings-  # these three outlive a logout: https://developer.wordpress.org/advanced-administration/wordpress/cookies/
  - wordpress_test_cookie
  - wp_lang
  - wp-wpml_current_language  # WPML reads it only in AJAX requests; a page's language is in its URL
# Tracking parameters, which only JavaScript reads and the cache ignores; * is a wildcard. Affiliate parameters (awc,
# cjevent, ref) are not listed, because plugins read them on the server. Sources as of 2026-12-23: the services' own
# documentation, https://github.com/mpchadwick/tracking-query-params-registry and
# https://developers.cloudflare.com/automatic-platform-optimization/reference/query-parameters/
balancer_tracking_params:
  google: [utm_*, gclid, gclsrc, dclid, gbraid, wbraid, gad_*, srsltid, _ga, _gl, campaignid, adgroupid, usqp]
  meta: [fbclid, fb_action_ids, fb_action_types, fb_source, igshid, igsh, hsa_*]
  microsoft: [msclkid, li_fat_id]
  others: ["*clid", _openstat, epik, rdt_cid, sccid, tblci, dicbo, vmcid, s_kwcid, ef_id, wickedid]
  newsletters: [mc_cid, mc_eid, mkt_tok, _ke, _kx, _hsenc, _hsmi, __hs*, hsctatracking, vero_*, ck_subscriber_id, omnisendcontactid, ml_subscriber*]
  statistics: [mtm_*, matomo_*, pk_*, piwik_*]
# nginx maps for the cache key. The edges use them too.
balancer_cache_key_maps: |
  # Besides its URL, a cached page may vary by device type, gzip support and sometimes language.
  map $http_user_agent $device {
      default "Desktop";
      "~*(mobile|android|silk/|kindle|blackberry|opera m(in|ob)i)" "Mobile";
  }
  map $http_accept_encoding $packing {
      default "";
      "~*gzip" "gzip";
  }

  # Some shops redirect the front page by language. The browser's first two languages are enough for that.
  map "$uri $http_accept_language" $language {
      default "";
      "~*^/ (?<first>[a-z]+)[^,]*(,\s*\k<first>\b[^,]*)*,\s*(?<second>[a-z]+)" "$first,$second";
      "~*^/ (?<only>[a-z]+)" "$only";
  }

  # Cache fills for visitors go before those for scanners and scripts.
  map "$http_x_for_all $http_accept" $for_whom {
      default yes;
      "~^visitor|text/html" visitor;
  }
# All possible load balancer IPs, and the ports between HAProxy and nginx. Only balancer_for_peers_port is not local.
balancer_peers: []
balancer_cache_port: 8081
balancer_peers_port: 8082
balancer_web_port: 8083
balancer_cache_for_peers_port: 8084
balancer_for_peers_port: 8085

# Whether nginx sends paid downloads, and the local ports for that: its own, and HAProxy's to the web servers and to
# object storage.
balancer_downloads: false
balancer_downloads_port: 8087
balancer_downloads_web_port: 8088
balancer_downloads_store_port: 8089

# Public buckets by URL path, all possible object storage nodes, and the size of the media cache in RAM.
balancer_media: {}
balancer_store_nodes: []
balancer_media_cache_mib: 64
# The storage nodes' health check: /healthz on SeaweedFS, /minio/health/cluster on MinIO.
# "": any S3 service; it is healthy unless it answers a request for / with a 5xx status.
balancer_store_health_path: /healthz
# The Host header that the S3 service expects. "": it accepts any.
balancer_store_host: ""
# Whether the nodes are DNS names. Each is resolved continually, to at most four IP addresses.
balancer_store_resolve: false
# The name for SNI and in the nodes' certificate ("": no TLS), and the PEM of its CA ("": the system trust store).
balancer_store_tls_name: ""
balancer_store_ca: ""
# The replaced CAs of MinIO nodes that have not restarted yet.
balancer_store_old_cas: []
balancer_store_ca_file: /etc/haproxy/store-ca.pem
# Local port for media purge requests.
balancer_purge_port: 8086
# A separate host name that serves only media. "": none.
balancer_media_host: ""
# https if a proxy in front of the load balancers terminates TLS.
balancer_client_scheme: http
# S3 proxy port (0: none), and the only IPs that may use it, with their own S3 keys.
balancer_uploads_port: 0
balancer_uploads_for: []

# The public virtual IP; see the role vrrp.
balancer_vrrp_address: ""

# Networks whose X-Forwarded-For header is trusted, such as a CDN's.
balancer_trusted_proxies: []
# Those of them that are edges. They set X-Forwarded-For, and pass on all other headers as the visitor sent them.
balancer_edges: []
# Patterns for the names of request headers that web servers and plugins trust. A dot stands for a dash, and for
# whatever else PHP would turn into an underscore. These are removed from every request:
balancer_forwarding_headers:
  - ^(x.)?forwarded(.for|.host|.proto)?$|^x.forwarded.
  - ^x.(original|rewrite).ur[li]$
  - ^proxy$
  - ^x.download
  - ^x.purge.log$
# These name a client's IP address, location, scheme or host. Only trusted proxies may send them.
balancer_client_headers:
  - (^|[\W_])((client|real|remote|user|ak)?ip(v[46])?|addr|forwarded)([\W_]|$)
  - (^|[\W_])(ip)?(country(code)?|continent|city|region|latitude|longitude|geo(ip|location)?|edgescape)([\W_]|$)
  - (^|[\W_])(https|ssl|(?<!^sec-ch-prefers-color-)scheme|proto)$|^x.((original|real|remote|http).)?host|^remote.host$
  - ^(cf.(visitor|postal|timezone|metro)|cloudfront.viewer|x.envoy.external|(x.)?coming.from)
# Requests allowed per client IP in ten minutes, by kind; and the networks that are exempt.
balancer_rate_limits: {}
balancer_rate_limit_allowlist: []
# Patterns for each kind, matched against "method URL body" in lower case. The first match counts. The method is
# `post/other` if X-HTTP-Method-Override is set: the REST API honors that header, but form handlers do not.
balancer_rate_limit_patterns:
  password:
    - ^post\S* [\s\S]*(action=(lostpassword|retrievepassword)|wc.reset.password)
  login:
    - ^post\S* [\s\S]*(/wp-login\.php|woocommerce-(login|register)-nonce|\Wregister[="])
    - ^post\S* (?=[\s\S]*?\Wusername\b)[\s\S]*?\Wpassword\b
  xmlrpc:
    - /xmlrpc\.php
  # A checkout in progress also refreshes totals, saves a draft on each change and calls the payment provider.
  # Those requests are not orders.
  checkout:
    - ^post\S* [\s\S]*(action=woocommerce.checkout(?![\w-])|woocommerce.(checkout.(place|update)|pay\b)|thems=order)
    - ^post\S* (?!\S*[?&]wc-ajax=(?!checkout\b)[\w-]+( |&(?!\S*wc-ajax)))[\s\S]*wc-ajax=(checkout\b|\s|[\w-]*[^\w&\s-])
    - ^(post |(?=[\s\S]*?_method=post))[\s\S]*(wc\W{1,2}store(\W{1,2}v1)?\W{1,2}checkout|/batch/v1[\s\S]*\\u00)
  cart:
    - add-to-cart[="]|wc-ajax=add_to_cart|woocommerce_add_to_cart|cart\W{1,2}add-item|/store(/v1)?/batch[\s\S]*\\u00|thems=add
  search:
    - ^(get|head) (?!/wp-admin/[\w-]+\.php\?)(/search/|[\s\S]*?[?&]\s*(s|search)(\[[^=&?]*\])?=[^&\s])
    # Filtered and sorted lists: WooCommerce's widgets and blocks, then YITH, HUSKY, WBW and Search & Filter.
    # yamllint disable-line rule:line-length
    - ^(get|head) (?!/wp-admin/[\w-]+\.php\?|\S*wc\W{1,2}store\W)[\s\S]*?[?&]\s*((min|max).price|filter[_. ][^=&]+|rating.filter|orderby|categories|tags|brands|yith_wcan|swoof|wpf_\w+|_sf[tm]_[\w-]+)(\[[^=&?]*\])*=[^&\s]
  # One click on a filter block can send several of these.
  product_query:
    - ^(get|head) (?=[\s\S]*?[?&])[\s\S]*?wc\W{1,2}store(\W{1,2}v1)?\W{1,2}products(\W{1,2}collection-data)?/?([?&]|\s*$)
  # Pages for clients with a cart or login cookie, real or forged: they bypass the waiting room. Static files are
  # exempt, by the extensions that the role `web` never passes to WordPress (shop.conf.j2).
  page:
    - ^\w+ (?!/wp-(content|includes|admin)/[^?\s]*\.(css|js|map|png|jpe?g|gif|webp|avif|svg|woff2?|ttf|eot|mp4|webm)[?\s])
# Concurrent requests per web server. More are queued in HAProxy and may open the waiting room. 0: no limit.
balancer_server_maxconn: 0
# Directory of the 429 and waiting room pages.
balancer_texts: /etc/haproxy/texts
# Staging sites: {host name: ADDRESS:PORT}, the URL of the shop's media, and the password of their user `staging`.
# ops/shop/staging_site.py derives the same password.
balancer_staging_sites: {}
balancer_staging_media_url: ""
balancer_staging_login_file: /etc/haproxy/thems/staging-login
balancer_staging_password: "{{ (('staging ' ~ lookup('file', balancer_staging_secrets.key_file) | trim) | hash('sha256'))[:32] }}"
