- job:
    name: "{jenkins-folder}/galera-health"
    defaults: pipeline
    jenkinsfile: galera-health.Jenkinsfile
    display-name: Galera health
    description: >-
      Checks that the Galera cluster is healthy enough for risky operations. Changes nothing. Yellow: the build lists
      the failed checks and how to fix them. Routine does this every five minutes.
    properties:
      - build-discarder:
          days-to-keep: 14
          num-to-keep: 200
          artifact-days-to-keep: 14
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
