galaxy_info:
  author: thems-jobs
  description: Galera cluster member (MariaDB or Percona XtraDB Cluster)
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
