- job:
    name: "{jenkins-folder}/warm-pool"
    defaults: pipeline
    jenkinsfile: warm-pool.Jenkinsfile
    display-name: Refill warm pool
    description: >-
      Creates the powered-off standby VMs (`warm_pool` in the platform file), so that scaling out takes only one boot.
      Runs twice an hour, usually has nothing to do, and yields to all other runs.
    triggers:
      - timed: H/30 * * * *
    properties:
      - build-discarder:
          days-to-keep: 30
          num-to-keep: 2000
          artifact-days-to-keep: 30
          artifact-num-to-keep: 300
      - durability:
          hint: PERFORMANCE_OPTIMIZED
