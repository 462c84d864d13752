- job:
    name: "{jenkins-folder}/wordpress-rollback"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: wordpress-rollback.Jenkinsfile
    display-name: WordPress rollback
    description: >-
      Rolls back to the release before the last WordPress update, within seconds. Orders and all other data in the
      database are kept. The plan is applied after approval.
    parameters:
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
