# The site manifest: exactly these plugins and themes are installed. Apply with: thems-jobs wordpress-update
# The deployed versions are written to site.lock.json: commit that, too. For Jenkins to push its updates of
# that file, set shop.repository in platform.yaml.
title: $host
# language: pl_PL

# Version constraints: "*" (the latest), 6.9.1, 6.9.* or ">=6.9, <7.1". The default source is wordpress.org.
core: "*"
plugins:
  woocommerce: "*"
  two-factor: "*" # with an SMTP relay, staff need a second factor to log in
  # Your own, or the PayU gateway, from a directory beside this file:
  # thems-payu: {folder: plugins/thems-payu}

theme: storefront
themes:
  storefront: "*"
