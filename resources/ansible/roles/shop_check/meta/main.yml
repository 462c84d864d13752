galaxy_info:
  author: thems-jobs
  description: Synthetic check of the shop
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
