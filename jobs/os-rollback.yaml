- job:
    name: "{jenkins-folder}/os-rollback"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: os-rollback.Jenkinsfile
    display-name: OS rollback
    description: >-
      Rolls back the last OS upgrade with zero downtime. The previous VMs are retained, powered off, for 20 hours and
      serve again within a minute or two. The plan is applied after approval.
    parameters:
      - string:
          name: TIERS
          default: ""
          trim: true
          description: Tiers, separated by spaces, for example "web balancer". Empty means all stateless tiers.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
