- job:
    name: "{jenkins-folder}/warm-pool"
    defaults: pipeline
    jenkinsfile: warm-pool.Jenkinsfile
    display-name: Refill warm pool
    description: >-
      Creates the powered-off standby VMs (`warm_pool` in the platform file), so that scaling out takes only one boot.
      It yields to all other runs. Routine does this twice an hour.
    properties:
      - build-discarder:
          days-to-keep: 30
          num-to-keep: 200
          artifact-days-to-keep: 30
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
