web_port: 80
# Local port of the Apache and PHP-FPM status pages, for the Zabbix agent.
web_status_port: 8097
# Concurrent PHP requests. Each may hold one database connection.
web_php_workers: 8
# The PHP version of the Debian release.
web_php_version: "{{ web_php.stdout }}"
# Extensions that payment, shipping and invoice plugins require, plus those in the platform file (web_php_more).
web_php_extensions: "{{ ['bcmath', 'curl', 'gd', 'gmp', 'imagick', 'intl', 'mbstring', 'mysql', 'soap', 'xml', 'zip'] + web_php_more }}"
web_php_more: []
# PHP request timeout, and the graceful shutdown timeout.
web_page_limit_s: 110
web_stop_limit_s: 40
web_upload_limit: 64M
# The IPs whose X-Forwarded-For header is trusted.
web_trusted_proxies: []
# For loopback requests to the shop's URL: `host` and the `address` it resolves to. With `port`, Apache listens there
# and proxies to `balancers`. {}: use DNS.
web_own_address: {}
# Only for demonstrations: /slow.php?seconds=10 keeps a worker busy.
web_demo_pages: false
# WordPress settings: `address` (the URL) and `database` (address, name, user). {}: no WordPress yet.
web_site: {}
# The CAs (PEM) for database.ca_file. "": no TLS, because the database's certificates are not valid for its VIP yet.
web_database_cas: ""
# Read/write splitting: all possible IPs of the database tier ([]: off), the local HAProxy's address, and the port of
# the nodes' health check.
web_readers: {addresses: [], port: 3306}
web_readers_address: "{{ web_site.database.readers | default('127.0.0.1:3307') }}"
web_readers_check_port: 9200
# Paths on the control node: the secret that WordPress' keys are derived from, and its passwords.
web_secrets: {}
web_key: "{{ lookup('file', web_secrets.key_file) }}"
web_database_password: "{{ lookup('file', web_secrets.database_password_file) }}"
# The shop's S3 secret key: its own file for an external service, or else derived as in the role store.
web_uploads_key: >-
  {{ lookup('file', web_secrets.uploads_key_file) if web_secrets.uploads_key_file is defined
  else ('s3 ' ~ web_site.uploads.user ~ ' ' ~ lookup('file', web_secrets.store_key_file)) | hash('sha256') }}
web_mail_password: "{{ lookup('file', web_secrets.mail_password_file) }}"
web_sandboxes:
  - /etc/systemd/system/shop-php@.service.d
  - /etc/systemd/system/php{{ web_php_version }}-fpm.service.d
  - /etc/systemd/system/thems-sandbox-.service.d
# WP-CLI needs mariadb-client, and thems-sandbox needs dbus. Images are converted with the sRGB profile. The last two
# build installed-only.c.
web_packages: [apache2, dbus, fuse3, icc-profiles-free, mariadb-client, nftables, php-fpm, python3-fusepy, binutils, tcc]
