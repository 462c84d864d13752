- job:
    name: "{jenkins-folder}/restore-test"
    defaults: pipeline
    jenkinsfile: restore-test.Jenkinsfile
    display-name: Verify backup
    description: >-
      Every Sunday, restores the latest backup on a temporary VM, checks every table and destroys the VM. Red: do not
      rely on that backup.
    triggers:
      - timed: H 6-9 * * 0
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
