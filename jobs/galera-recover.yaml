- job:
    name: "{jenkins-folder}/galera-recover"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: galera-recover.Jenkinsfile
    display-name: Recover Galera
    description: >-
      Bootstraps the Galera cluster after all database nodes were down, from the one with the newest data. The plan is
      applied after approval.
    parameters:
      - string:
          name: BOOTSTRAP
          default: ""
          trim: true
          description: The member to bootstrap from. Leave it empty first, to start the VMs and see which has the newest data.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
