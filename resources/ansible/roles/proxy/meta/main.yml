galaxy_info:
  author: thems-jobs
  description: Database proxy (HAProxy or ProxySQL)
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
