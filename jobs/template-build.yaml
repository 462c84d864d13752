- job:
    name: "{jenkins-folder}/template-build"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: template-build.Jenkinsfile
    display-name: Build templates
    description: >-
      Builds the VM templates that are missing or out of date. No running VM changes. The plan is applied after approval.
    parameters:
      - string:
          name: TIERS
          default: ""
          trim: true
          description: Tiers, separated by spaces, for example "web balancer". Empty means all.
      - bool:
          name: FORCE
          default: false
          description: Rebuild templates that are still up to date.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
