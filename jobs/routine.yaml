- job:
    name: "{jenkins-folder}/routine"
    defaults: pipeline
    concurrent: true # a long scale-out must not delay the next build; no command runs twice at a time
    jenkinsfile: routine.Jenkinsfile
    display-name: Routine
    description: >-
      Each build takes up to ten minutes and runs the frequent jobs: Event calendar, Return to baseline, Refill warm
      pool, Zabbix sync, Galera health, Replicate object storage and autoscaling. The build names those that did
      something or had a problem. To stop one of them, list it under jenkins.skip in the platform file.
    triggers:
      - timed: H/10 * * * *
    properties:
      - build-discarder:
          days-to-keep: 30
          num-to-keep: 4500
          artifact-days-to-keep: 30
          artifact-num-to-keep: 4500
      - durability:
          hint: PERFORMANCE_OPTIMIZED
