- job:
    name: "{jenkins-folder}/os-upgrade"
    defaults: pipeline
    jenkinsfile: os-upgrade.Jenkinsfile
    display-name: OS upgrade
    description: >-
      Runs a rolling OS upgrade of all VMs every night, with zero downtime. Each tier starts with a canary; if it
      performs worse, that tier stops and the build fails. Start it manually for an urgent security update.
    triggers:
      - timed: H 2 * * *
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
