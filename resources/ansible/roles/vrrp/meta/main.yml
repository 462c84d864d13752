galaxy_info:
  author: thems-jobs
  description: Virtual IP failover with keepalived
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
