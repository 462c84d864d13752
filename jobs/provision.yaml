- job:
    name: "{jenkins-folder}/provision"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: provision.Jenkinsfile
    display-name: Provision
    description: >-
      Makes the VMs match the platform file, with zero downtime: creates missing VMs, finishes interrupted work and
      repairs VMs that do not serve. The plan is applied after approval.
    parameters:
      - string:
          name: TIERS
          default: ""
          trim: true
          description: Tiers, separated by spaces, for example "web balancer". Empty means all.
      - string:
          name: EXCLUDE_NODE
          default: ""
          trim: true
          description: A Proxmox node that gets no new VMs, for example before its reboot.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
