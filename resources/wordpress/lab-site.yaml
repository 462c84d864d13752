# The lab's site manifest: Debian's WordPress and a small shop plugin, so that the lab works without wordpress.org.
# Change something here or in plugins/, then run: thems-jobs wordpress-update
title: Maison Thems
theme: twentytwentythree
core: {folder: wordpress}
plugins:
  thems-shop: {folder: plugins/thems-shop}
themes:
  twentytwentythree: {folder: wordpress/wp-content/themes/twentytwentythree}
