# yaml-language-server: $schema=site.schema.json
# An example site manifest. Every key is described in docs/reference/configuration.md. Copy it to your own git
# repository, adapt it, and set shop.manifest in the platform file. Preview with `thems-jobs wordpress-update --plan`.
# The deployed versions are written to site.lock.json next to it: commit that, too.
# For completion in your editor: thems-jobs validate --schema site > site.schema.json

title: Example Fashion
# language: pl_PL
# smoke_test_pages: [/, /shop/, /cart/, /checkout/]
# min_release_age_hours: 24
# maintenance_window: "02:00-05:00"

# Version constraints: "*" (the latest), 6.9.1, 6.9.* or ">=6.9, <7.1".
core: "*"

# Exactly these plugins are active. The default source is wordpress.org/plugins/SLUG/.
plugins:
  woocommerce: ">=10.6, <12"
  # PayU payments (docs/how-to/payu.md): copy the directory from this project.
  # thems-payu: {folder: plugins/thems-payu}
  # From a directory next to this file:
  # our-checkout: {folder: plugins/our-checkout}
  # From a git repository whose tags are the versions:
  # our-labels: {git: "ssh://git@git.example.com/shop/our-labels.git", version: 2.*, key_file: /etc/thems-jobs/site-key}
  # From a vendor; {key} is replaced by the content of key_file:
  # filters: {version: 3.1.4, zip: "https://example.com/filters-3.1.4.zip?key={key}", key_file: /etc/thems-jobs/filters}

theme: storefront
themes:
  storefront: "*"

# See docs/how-to/site-manifest.md.
# constants: {WP_MEMORY_LIMIT: 256M, WPMS_SMTP_PASS: {file: /etc/thems-jobs/smtp-password}}
# mu_plugins: {tweaks.php: mu-plugins/tweaks.php}
# root_files: {ads.txt: root/ads.txt}
# redirects: {/about-us/: /about/, /blog/*: /news/*}
# languages: [de_DE, cs_CZ]
# packages: [ghostscript]
