galaxy_info:
  author: thems-jobs
  description: Load balancer with HAProxy, a page cache and VIP failover
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
