- job:
    name: "{jenkins-folder}/staging"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: staging.Jenkinsfile
    display-name: Staging site
    description: >-
      Shows a git branch on a copy of the shop, at a URL of its own and behind a password. Customers are anonymized,
      email is caught, and payments are fake. The live shop is not changed.
    parameters:
      - choice:
          name: ACTION
          choices: [list, up, down]
          description: Choose up to create a site or to deploy a new commit to it, and down to remove it with its data.
      - string:
          name: BRANCH
          default: ""
          trim: true
          description: A branch of the site manifest's repository. Empty means the live manifest, or for down the only site.
      - string:
          name: UNTIL
          default: ""
          trim: true
          description: When the site expires, such as friday 18:00 or 6 hours. Empty means in three days.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 90
          num-to-keep: 100
          artifact-days-to-keep: 30
          artifact-num-to-keep: 50
      - durability:
          hint: MAX_SURVIVABILITY
