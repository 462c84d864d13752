galaxy_info:
  author: thems-jobs
  description: Watchdog that sends email when monitoring is down
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
