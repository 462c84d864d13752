- job:
    name: "{jenkins-folder}/return-to-baseline"
    defaults: pipeline
    jenkinsfile: return-to-baseline.Jenkinsfile
    display-name: Return to baseline
    description: >-
      Drains and removes the VMs of events that have ended. Routine does this every ten minutes.
    properties:
      - build-discarder:
          days-to-keep: 30
          num-to-keep: 200
          artifact-days-to-keep: 30
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
