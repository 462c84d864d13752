galaxy_info:
  author: thems-jobs
  description: Object storage node (distributed MinIO)
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
