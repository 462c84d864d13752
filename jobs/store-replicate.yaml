- job:
    name: "{jenkins-folder}/store-replicate"
    defaults: pipeline
    jenkinsfile: store-replicate.Jenkinsfile
    display-name: Replicate object storage
    description: >-
      Copies new objects to the offsite replica every minute, and compares all objects once a night. Yellow: replication
      would delete so many objects from the replica that it needs confirmation.
    triggers:
      - timed: H/5 * * * *
    properties:
      - build-discarder:
          days-to-keep: 14
          num-to-keep: 2000
          artifact-days-to-keep: 14
          artifact-num-to-keep: 300
      - durability:
          hint: PERFORMANCE_OPTIMIZED
