# What is known about third-party plugins. `wordpress-update` warns from this file, and `make generate` writes the
# tables of docs/reference/plugin-compatibility.md from it.
#
# The keys of a plugin, by its slug in lower case:
#   name
#   version, tried, result   what was run, and what was seen. Omit them for a plugin that was not run.
#   conflict                 one of the kinds below
#   needs, otherwise         a part of the site manifest, and what happens without it
#   harmless_writes          refused writes that the staging test does not report

conflicts:
  backup:
    reason: It writes archives on one web server, within a request's time limit, and cannot restore read-only code.
    instead: Use `thems-jobs backup` and `thems-jobs store-replicate`.
  page cache:
    reason: It keeps pages on each web server separately, so a purge misses the others, and it must edit wp-config.php.
    instead: Set `balancing.page_cache_ttl_s` in the platform file.
  object cache:
    reason: It needs a cache server that all web servers share, and the platform has none.
    instead: Remove it, or run your own server and list the plugin's object-cache.php under `drop_ins`.
  code editor:
    reason: It installs or edits code on a web server, where code is read-only.
    instead: Change the site manifest, and run `thems-jobs wordpress-update`.
  rewrite rules:
    reason: It serves its files through rewrite rules in .htaccess, which Apache ignores here.
    instead: The platform makes all image sizes as WebP. To convert existing media, run `thems-jobs wp media regenerate --yes --skip-delete`.
  translation editor:
    reason: It saves translation files on a web server, where the release is read-only.
    instead: Translate elsewhere, and put the files into the directory that `translations` names in the site manifest.
  staging:
    reason: It copies WordPress into a subdirectory, where PHP does not run.
    instead: Every update has a staging test. For a staging site, run thems-jobs staging up.

plugins:
  advanced-custom-fields:
    name: Advanced Custom Fields
    version: "6.8.0"
    tried: an image field, saved on one server and read on the other
    result: Works.
  autoptimize:
    name: Autoptimize
    version: "3.1.15"
    tried: aggregated CSS, with `cache` as a shared writable directory
    result: Works.
  code-snippets:
    name: Code Snippets
    version: "3.9.6"
    tried: a PHP snippet (one server)
    result: Works.
  contact-form-7:
    name: Contact Form 7
    version: "6.1.6"
    tried: a form with an attachment, four times during other requests, beside WP Mail SMTP
    result: Each email has its attachment.
  cookie-notice:
    name: Cookie Notice
    version: "3.1.8"
    tried: accepting the banner in a browser; scripts that need consent (one server)
    result: The banner works. **Cached pages omit the scripts, even after consent.** Load them by JavaScript instead.
  elementor:
    name: Elementor
    version: "4.2.3"
    tried: changing a heading in the editor
    result: Works. The page has the new text and CSS.
  limit-login-attempts-reloaded:
    name: Limit Login Attempts Reloaded
    version: "3.2.3"
    tried: four wrong passwords, through the load balancer (one server)
    result: Works. Only that client's IP address is locked out.
  loco-translate:
    name: Loco Translate
    version: "2.8.4"
    tried: creating a translation file (one server)
    result: It refuses to save.
    conflict: translation editor
  polylang:
    name: Polylang
    version: "3.8.5"
    tried: pages in two languages, with and without its cookie
    result: Works, and pages come from the page cache.
  query-monitor:
    name: Query Monitor
    version: "3.16.4"
    tried: its toolbar and query count (one server)
    result: Works.
  redirection:
    name: Redirection
    version: "5.8.1"
    tried: a 301 redirect
    result: Works.
  redis-cache:
    name: Redis Object Cache
    version: "2.7.0"
    tried: its drop-in, with php-redis and a Redis server (one server)
    result: Works with a Redis server of your own. While that is down, PHP answers 500.
    conflict: object cache
  regenerate-thumbnails:
    name: Regenerate Thumbnails
    version: "3.1.6"
    tried: a new image size (one server)
    result: Works.
  seo-by-rank-math:
    name: Rank Math SEO
    version: "1.0.272"
    tried: sitemaps, its tags in a page (one server)
    result: Works.
  translatepress-multilingual:
    name: TranslatePress
    version: "3.2.3"
    tried: a page in a second language (one server)
    result: Works. The translated page comes from the page cache.
  updraftplus:
    name: UpdraftPlus
    version: "1.26.4"
    tried: its backup page, without a writable directory
    result: '"Backup Now" is disabled.'
    conflict: backup
  webp-converter-for-media:
    name: Converter for Media
    version: "6.5.3"
    tried: converting an upload, with its default settings (one server)
    result: It converts only if `uploads-webpc` is writable, and browsers still get the JPEG.
    conflict: rewrite rules
  woo-multi-currency:
    name: CURCY
    version: "2.2.14"
    tried: prices in a second currency
    result: Works. Its cookie bypasses the page cache.
  woo-order-export-lite:
    name: Advanced Order Export
    version: "4.0.7"
    tried: an Excel export through its PHP API (one server)
    result: >-
      Works. With several web servers, use "Export [w/o progressbar]": its code keeps a local file between requests.
  woo-product-feed-pro:
    name: Product Feed PRO
    version: "13.5.6"
    tried: a feed made by WP-Cron and fetched; the category list
    result: Works.
  woocommerce-gateway-stripe:
    name: WooCommerce Stripe Gateway
    version: "10.8.3"
    tried: a signed webhook; no payment (one server)
    result: The order is paid.
  woocommerce-pdf-invoices-packing-slips:
    name: PDF Invoices & Packing Slips
    version: "5.15.0"
    tried: an order in a browser
    result: The invoice is attached to both emails.
  wordfence:
    name: Wordfence
    version: "8.2.2"
    tried: the firewall's storage, blocking an IP address and a user agent; no vendor rules, no scan (one server)
    result: Blocked visitors get a 503. It stores its state in the database.
  wordpress-importer:
    name: WordPress Importer
    version: "0.9.5"
    tried: uploading and importing a post (one server)
    result: Works.
  wordpress-seo:
    name: Yoast SEO
    version: "28.3"
    tried: sitemaps, structured data
    result: Works.
  wp-mail-smtp:
    name: WP Mail SMTP
    version: "4.7.1"
    tried: an email with its default mailer
    result: The email reaches the relay.
  wp-super-cache:
    name: WP Super Cache
    version: "3.1.0"
    tried: activation and its settings page (one server)
    result: It cannot write its configuration, and caches nothing.
    conflict: page cache
  wpforms-lite:
    name: WPForms Lite
    version: "2.0.0.2"
    tried: submitting a form (one server)
    result: Works. The notification reaches sendmail.
  yith-woocommerce-wishlist:
    name: YITH WooCommerce Wishlist
    version: "4.13.0"
    tried: a guest's wishlist (one server)
    result: Works. Other visitors do not see it.

  # Not run.
  all-in-one-wp-migration: {name: All-in-One WP Migration, conflict: backup}
  backuply: {name: Backuply, conflict: backup}
  backup-backup: {name: Backup Migration, conflict: backup}
  backupbuddy: {name: Solid Backups, conflict: backup}
  backwpup: {name: BackWPup, conflict: backup}
  duplicator: {name: Duplicator, conflict: backup}
  duplicator-pro: {name: Duplicator Pro, conflict: backup}
  wpvivid-backuprestore: {name: WPvivid, conflict: backup}
  breeze: {name: Breeze, conflict: page cache}
  cache-enabler: {name: Cache Enabler, conflict: page cache}
  comet-cache: {name: Comet Cache, conflict: page cache}
  flying-press: {name: FlyingPress, conflict: page cache}
  hummingbird-performance: {name: Hummingbird, conflict: page cache}
  litespeed-cache: {name: LiteSpeed Cache, conflict: page cache}
  sg-cachepress: {name: Speed Optimizer, conflict: page cache}
  speedycache: {name: SpeedyCache, conflict: page cache}
  w3-total-cache: {name: W3 Total Cache, conflict: page cache}
  wp-fastest-cache: {name: WP Fastest Cache, conflict: page cache}
  wp-optimize: {name: WP-Optimize, conflict: page cache}
  wp-rocket: {name: WP Rocket, conflict: page cache}
  object-cache-pro: {name: Object Cache Pro, conflict: object cache}
  wp-redis: {name: WP Redis, conflict: object cache}
  wp-file-manager: {name: File Manager, conflict: code editor}
  wp-rollback: {name: WP Rollback, conflict: code editor}
  jetpack: {name: Jetpack, needs: {xmlrpc: true}, otherwise: WordPress.com cannot reach the shop}
  woocommerce-services: {name: WooCommerce Tax, needs: {xmlrpc: true}, otherwise: its Jetpack connection may fail}
  woocommerce-payments: {name: WooPayments, needs: {xmlrpc: true}, otherwise: its Jetpack connection may fail}
  wp-staging: {name: WP Staging, conflict: staging}
