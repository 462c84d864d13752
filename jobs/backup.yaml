- job:
    name: "{jenkins-folder}/backup"
    defaults: pipeline
    jenkinsfile: backup.Jenkinsfile
    display-name: Backup
    description: >-
      Backs up the database every night while the shop stays online. It yields to other runs and retries later that
      night.
    parameters:
      - bool:
          name: NOW
          default: false
          description: Back up even if the latest backup is less than 12 hours old.
    triggers:
      - timed: H 0,1,5 * * *
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
