# The lab's site manifest for hosts that can reach wordpress.org: WooCommerce with a few sample products.
# Change something here or in plugins/, then run: thems-jobs wordpress-update
title: Maison Thems
theme: storefront
core: "*"
plugins:
  woocommerce: "*"
  thems-shop: {folder: plugins/thems-shop}
themes:
  storefront: "*"
