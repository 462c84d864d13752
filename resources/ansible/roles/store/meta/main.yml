galaxy_info:
  author: thems-jobs
  description: Object storage node (SeaweedFS, with etcd for metadata)
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
