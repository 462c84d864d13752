galaxy_info:
  author: thems-jobs
  description: Purges nginx's page cache by WordPress' purge log
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
