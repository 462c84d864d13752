site_name: thems-jobs
site_dir: dist/docs
strict: true
theme:
  name: readthedocs
  highlightjs: false # it would be loaded from a CDN
extra_css: [theme/extra.css]
hooks: [docs/theme/hooks.py]
exclude_docs: |
  /theme/hooks.py
  __pycache__/
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: /runbooks/*.md # their index lists them
nav:
  - Home: index.md
  - architecture.md
  - Getting started:
      - getting-started/requirements.md
      - getting-started/install.md
      - getting-started/first-platform.md
      - getting-started/jenkins.md
      - tutorials/database.md
      - tutorials/object-store.md
      - tutorials/monitoring.md
  - How-to guides:
      - how-to/readiness.md
      - how-to/daily-tasks.md
      - how-to/scale-for-events.md
      - how-to/autoscaling.md
      - how-to/load-test.md
      - how-to/scale-the-database.md
      - how-to/warm-pool.md
      - how-to/replace-a-vm.md
      - how-to/rebooting-a-node.md
      - how-to/import-a-shop.md
      - how-to/deploy-wordpress.md
      - how-to/staging-site.md
      - how-to/anonymize.md
      - how-to/site-manifest.md
      - how-to/plugins.md
      - how-to/email.md
      - how-to/payu.md
      - how-to/tls.md
      - how-to/page-cache.md
      - how-to/images.md
      - how-to/downloads.md
      - how-to/rate-limiting.md
      - how-to/edge-caches.md
      - how-to/backup-and-restore.md
      - how-to/point-in-time-recovery.md
      - how-to/object-store.md
      - how-to/minio.md
      - how-to/recover-galera.md
      - how-to/disaster-recovery.md
      - how-to/customize.md
      - how-to/os-upgrades.md
      - how-to/upgrade-debian.md
      - how-to/upgrade-thems-jobs.md
      - how-to/binaries.md
      - how-to/security.md
      - how-to/rotate-secrets.md
      - how-to/monitoring.md
      - how-to/logs.md
  - Reference:
      - reference/known-limitations.md
      - reference/configuration.md
      - reference/cli.md
      - reference/exit-codes.md
      - reference/doctor.md
      - reference/environment.md
      - reference/test-results.md
      - reference/proxmox.md
      - reference/ports.md
      - reference/http.md
      - reference/vm-tools.md
      - reference/database.md
      - reference/destructive-steps.md
      - reference/plugin-compatibility.md
      - reference/glossary.md
  - Troubleshooting:
      - faq.md
      - runbooks/README.md
  - Project:
      - decisions.md
      - SECURITY.md
      - CHANGELOG.md
