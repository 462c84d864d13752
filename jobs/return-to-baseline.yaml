- job:
    name: "{jenkins-folder}/return-to-baseline"
    defaults: pipeline
    jenkinsfile: return-to-baseline.Jenkinsfile
    display-name: Return to baseline
    description: >-
      Drains and removes the VMs of events that have ended. Runs every ten minutes and usually has nothing to do.
      Disable it only if those VMs must stay.
    triggers:
      - timed: H/10 * * * *
    properties:
      - build-discarder:
          days-to-keep: 30
          num-to-keep: 2000
          artifact-days-to-keep: 30
          artifact-num-to-keep: 300
      - durability:
          hint: PERFORMANCE_OPTIMIZED
