# A Jenkins controller for thems-jobs, for the configuration-as-code plugin (point CASC_JENKINS_CONFIG at this file).
# It contains no secrets: at startup, Jenkins reads each ${readFile...} from a file on the controller that only its
# account may read. docs/getting-started/jenkins.md explains the setup.
#
# The jobs' folder and its shared library are not defined here, because that would need another plugin. The first
# `thems-jobs jobs-sync apply` creates them.

jenkins:
  systemMessage: "The shop's platform. Jobs are defined in git: see Sync Jenkins jobs."
  # Nothing is built on the controller, because builds could read its secrets.
  numExecutors: 0
  authorizationStrategy:
    loggedInUsersCanDoAnything:
      allowAnonymousRead: false
  securityRealm:
    local:
      allowsSignup: false
      users:
        - id: admin
          # The entire file is the password, including a trailing newline.
          password: "${readFile:/etc/jenkins/secrets/jenkins-admin-password}"
  # These are read by the steps, see vars/themsJob.txt.
  globalNodeProperties:
    - envVars:
        env:
          # The platform file: a path on the agents, or in this repository.
          - key: THEMS_PLATFORM
            value: /etc/thems-jobs/platform.yaml
          # The credentials that the jobs get, as VARIABLE=credential id.
          - key: THEMS_SECRETS
            value: >-
              THEMS_PROXMOX_TOKEN_FILE=thems-proxmox-token
              THEMS_SSH_KEY_FILE=thems-ssh-key
              THEMS_OLD_SSH_KEY_FILE=thems-old-ssh-key
              THEMS_DATABASE_CA_KEY_FILE=thems-database-ca-key
              THEMS_DATABASE_PASSWORD_FILE=thems-database-password
              THEMS_PROXYSQL_PASSWORD_FILE=thems-proxysql-password
              THEMS_SHOP_DATABASE_PASSWORD_FILE=thems-shop-database-password
              THEMS_STORE_CA_KEY_FILE=thems-store-ca-key
              THEMS_STORE_KEY_FILE=thems-store-key
              THEMS_STORE_COPY_KEY_FILE=thems-store-copy-key
              THEMS_UPLOADS_KEY_FILE=thems-uploads-key
              THEMS_LOGS_CA_KEY_FILE=thems-logs-ca-key
              THEMS_ZABBIX_KEY_FILE=thems-zabbix-key
              THEMS_ZABBIX_TOKEN_FILE=thems-zabbix-token
              THEMS_TELEGRAM_TOKEN_FILE=thems-telegram-token
              THEMS_BACKUP_KEY_FILE=thems-backup-key
              THEMS_SHOP_KEY_FILE=thems-shop-key
              THEMS_SITE_KEY_FILE=thems-site-key
              THEMS_CERTIFICATE_FILE=thems-certificate
              THEMS_AUTHORITY_KEY_FILE=thems-authority-key
              THEMS_ADVISORIES_KEY_FILE=thems-advisories-key
              THEMS_MESSAGES_FILE=thems-messages
              THEMS_MAIL_PASSWORD_FILE=thems-mail-password
          # The event calendar: a path on the agents, or in this repository. Default: events.yaml.
          # - key: THEMS_CALENDAR
          #   value: /etc/thems-jobs/events.yaml
          # The account that jobs-sync signs in with.
          - key: THEMS_JENKINS_USER
            value: jobs-sync
          # Only for pipelines of other repositories that use the steps: where to fetch the package from.
          # - key: THEMS_REPOSITORY
          #   value: https://git.example.com/shop/thems-jobs.git
          # - key: THEMS_REPOSITORY_CREDENTIALS
          #   value: thems-git
          # Who may approve a plan: users and groups, separated by commas. Default: all who may build.
          # - key: THEMS_APPROVERS
          #   value: anna,ben
  nodes:
    - permanent:
        name: agent-1
        # The steps run on agents with this label.
        labelString: thems-jobs
        mode: EXCLUSIVE
        # Only one run changes the platform at a time. The other executors serve queued runs, dry runs and health
        # checks.
        numExecutors: 4
        remoteFS: /var/lib/jenkins-agent
        launcher: inbound
  views:
    - all:
        name: all
    - list:
        name: Shop
        recurse: true
        includeRegex: "shop/.*"
        columns: [status, weather, jobName, lastSuccess, lastFailure, lastDuration, buildButton]
  primaryView:
    list:
      name: Shop

credentials:
  system:
    domainCredentials:
      - credentials:
          - file:
              id: thems-proxmox-token
              scope: GLOBAL
              fileName: proxmox-token
              description: Secret of the Proxmox API token
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-proxmox-token}"
          - file:
              id: thems-ssh-key
              scope: GLOBAL
              fileName: ssh-key
              description: Private SSH key for the VMs
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-ssh-key}"
          # Only needed during SSH key rotation; otherwise leave the file empty.
          - file:
              id: thems-old-ssh-key
              scope: GLOBAL
              fileName: old-ssh-key
              description: Previous private SSH key for the VMs
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-old-ssh-key}"
          - file:
              id: thems-jenkins-token
              scope: GLOBAL
              fileName: jenkins-token
              description: API token of the Jenkins user jobs-sync
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-jenkins-token}"
          # These are for the database cluster; without one, leave the files empty.
          - file:
              id: thems-database-ca-key
              scope: GLOBAL
              fileName: database-ca-key
              description: Private key of the database CA
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-database-ca-key}"
          - file:
              id: thems-database-password
              scope: GLOBAL
              fileName: database-password
              description: Password of the jobs' database account
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-database-password}"
          - file:
              id: thems-proxysql-password
              scope: GLOBAL
              fileName: proxysql-password
              description: ProxySQL admin password
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-proxysql-password}"
          - file:
              id: thems-shop-database-password
              scope: GLOBAL
              fileName: shop-database-password
              description: Password of the shop's database account
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-shop-database-password}"
          # For object storage, logs, monitoring and backups, if configured.
          - file:
              id: thems-store-ca-key
              scope: GLOBAL
              fileName: store-ca-key
              description: Private key of the object storage CA
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-store-ca-key}"
          - file:
              id: thems-logs-ca-key
              scope: GLOBAL
              fileName: logs-ca-key
              description: Private key of the log shipping CA
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-logs-ca-key}"
          - file:
              id: thems-zabbix-key
              scope: GLOBAL
              fileName: zabbix-key
              description: Secret from which the Zabbix agents' keys are derived
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-zabbix-key}"
          - file:
              id: thems-zabbix-token
              scope: GLOBAL
              fileName: zabbix-token
              description: API token for an existing Zabbix server
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-zabbix-token}"
          - file:
              id: thems-telegram-token
              scope: GLOBAL
              fileName: telegram-token
              description: Token of the Telegram bot that sends alerts
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-telegram-token}"
          - file:
              id: thems-store-key
              scope: GLOBAL
              fileName: store-key
              description: The jobs' S3 secret key for object storage
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-store-key}"
          - file:
              id: thems-store-copy-key
              scope: GLOBAL
              fileName: store-copy-key
              description: The jobs' S3 secret key for the offsite replica
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-store-copy-key}"
          - file:
              id: thems-uploads-key
              scope: GLOBAL
              fileName: uploads-key
              description: The shop's S3 secret key at an external endpoint
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-uploads-key}"
          - file:
              id: thems-backup-key
              scope: GLOBAL
              fileName: backup-key
              description: Encryption key of the database backups
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-backup-key}"
          # For the shop itself.
          - file:
              id: thems-shop-key
              scope: GLOBAL
              fileName: shop-key
              description: Secret from which the WordPress keys and salts are derived
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-shop-key}"
          - file:
              id: thems-site-key
              scope: GLOBAL
              fileName: site-key
              description: SSH key for the git repository of the site manifest
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-site-key}"
          - file:
              id: thems-certificate
              scope: GLOBAL
              fileName: certificate.pem
              description: Public TLS certificate, with its chain and private key
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-certificate}"
          - file:
              id: thems-authority-key
              scope: GLOBAL
              fileName: authority-key
              description: ACME account key
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-authority-key}"
          - file:
              id: thems-advisories-key
              scope: GLOBAL
              fileName: advisories-key
              description: API key for the vulnerability feed
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-advisories-key}"
          - file:
              id: thems-messages
              scope: GLOBAL
              fileName: messages
              description: Notification URLs
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-messages}"
          - file:
              id: thems-mail-password
              scope: GLOBAL
              fileName: mail-password
              description: Password for the SMTP relay
              secretBytes: "${readFileBase64:/etc/jenkins/secrets/thems-mail-password}"

unclassified:
  location:
    url: https://jenkins.example.com/
  timestamper:
    allPipelines: true
