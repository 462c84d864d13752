galaxy_info:
  author: thems-jobs
  description: Log collection and shipping (rsyslog, vlagent)
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
