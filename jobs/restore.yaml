- job:
    name: "{jenkins-folder}/restore"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: restore.Jenkinsfile
    display-name: Restore database
    description: >-
      Restores the database to a point in time or to a backup, after data loss or corruption. Fill in one field. The
      shop is down for several minutes, and later orders are removed from it: the plan lists them. The current data is
      backed up first. The plan is applied after approval.
    parameters:
      - string:
          name: TO
          default: ""
          trim: true
          description: >-
            The first second that is undone, for example 2026-12-01 22:59:30, in the platform's time zone. You approve
            twice: the replay on a temporary VM, and then the restore.
      - string:
          name: BEFORE
          default: ""
          trim: true
          description: Or the first transaction that is undone, as thems-jobs binlog list shows it, such as 3f2a9c1e:48213.
      - string:
          name: BACKUP
          default: ""
          trim: true
          description: Or a backup's name, such as shop-db-3-20261201T010000Z. Leave all three empty to list backups.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
