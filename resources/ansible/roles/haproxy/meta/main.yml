galaxy_info:
  author: thems-jobs
  description: HAProxy with a backend list that is managed at runtime
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
