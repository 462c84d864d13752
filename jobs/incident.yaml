- job:
    name: "{jenkins-folder}/incident"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: incident.Jenkinsfile
    display-name: Security incident
    description: >-
      For a hacked shop: saves evidence, logs everybody out, revokes application passwords and replaces the web
      servers. Customers keep buying. The plan is applied after approval, and the report lists what is left to you.
    parameters:
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 365
          num-to-keep: 200
          artifact-days-to-keep: 365
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
