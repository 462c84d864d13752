galaxy_info:
  author: thems-jobs
  description: Edge cache with nginx and optional GeoDNS
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
