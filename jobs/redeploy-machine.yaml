- job:
    name: "{jenkins-folder}/redeploy-machine"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: redeploy-machine.Jenkinsfile
    display-name: Replace VM
    description: >-
      Replaces one VM with a new clone of its template. The new VM serves before the old one is removed, so no capacity
      is lost. Use it for a VM that misbehaves or is out of date.
    parameters:
      - string:
          name: MACHINE
          default: ""
          trim: true
          description: The VM's name, for example shop-web-2. Every job's report lists the VMs.
      - string:
          name: EXCLUDE_NODE
          default: ""
          trim: true
          description: A Proxmox node that must not get the new VM, for example the one with its peer.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
