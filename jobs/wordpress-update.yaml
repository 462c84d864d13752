- job:
    name: "{jenkins-folder}/wordpress-update"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: wordpress-update.Jenkinsfile
    display-name: WordPress update
    description: >-
      Updates WordPress core, plugins and themes to the latest versions that the site manifest allows, with zero
      downtime. The first build installs the shop. After that, use it for updates that WordPress auto-update leaves for
      a decision. The plan is applied after approval.
    parameters:
      - dry-run
      - bool:
          name: ACCEPT_VISUAL_CHANGES
          default: false
          description: Deploy a release that was held for a visual regression. Compare its screenshots first.
      - bool:
          name: FORCE
          default: false
          description: Deploy a release again that was rolled back.
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
