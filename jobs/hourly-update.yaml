- job:
    name: "{jenkins-folder}/hourly-update"
    defaults: pipeline
    jenkinsfile: hourly-update.Jenkinsfile
    display-name: WordPress auto-update
    description: >-
      Every hour, updates WordPress core, plugins and themes to the latest versions that the site manifest allows, with
      zero downtime. Each release is first tested on a staging VM with a copy of the database. Red: a new version failed
      and is now blocked. Updates that need a decision are left to WordPress update.
    triggers:
      - timed: H * * * *
    properties:
      - build-discarder:
          days-to-keep: 60
          num-to-keep: 1000
          artifact-days-to-keep: 30
          artifact-num-to-keep: 200
      - durability:
          hint: PERFORMANCE_OPTIMIZED
