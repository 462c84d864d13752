- job:
    name: "{jenkins-folder}/maintenance"
    defaults: pipeline
    jenkinsfile: maintenance.Jenkinsfile
    display-name: Maintenance mode
    description: >-
      Closes the shop for customers, or opens it again, at once. While it is closed, customers see a maintenance page.
      Staff can log in and work, and payment notifications arrive.
    parameters:
      - choice:
          name: STATE
          choices: [status, "on", "off"]
          description: Choose on to close the shop, and off to open it. With status, nothing is changed.
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
