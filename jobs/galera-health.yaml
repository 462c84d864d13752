- job:
    name: "{jenkins-folder}/galera-health"
    defaults: pipeline
    jenkinsfile: galera-health.Jenkinsfile
    display-name: Galera health
    description: >-
      Checks every five minutes that the Galera cluster is healthy enough for risky operations. Changes nothing. Yellow:
      the build lists the failed checks and how to fix them.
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
