- job:
    name: "{jenkins-folder}/restore"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: restore.Jenkinsfile
    display-name: Restore database
    description: >-
      Restores the database from a backup after data loss or corruption. The shop is down for several minutes, and
      orders placed since the backup are removed from it. The current data is backed up first. The plan is applied after
      approval.
    parameters:
      - string:
          name: BACKUP
          default: ""
          trim: true
          description: The backup's name, for example shop-db-3-20261201T010000Z. Leave it empty to list backups.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
