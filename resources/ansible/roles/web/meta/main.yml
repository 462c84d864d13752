galaxy_info:
  author: thems-jobs
  description: Web server with Apache, PHP-FPM and release deployment
  license: MIT
  min_ansible_version: "2.17"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
