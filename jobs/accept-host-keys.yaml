- job:
    name: "{jenkins-folder}/accept-host-keys"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: accept-host-keys.Jenkinsfile
    display-name: Accept host keys
    description: >-
      Trusts changed SSH host keys that the VMs' guest agents confirm. Find out first why they have changed. The plan is
      applied after approval.
    parameters:
      - string:
          name: MACHINES
          default: ""
          trim: true
          description: VM names, separated by spaces. Empty means all whose key has changed.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
