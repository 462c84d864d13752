- job:
    name: "{jenkins-folder}/load-test"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: load-test.Jenkinsfile
    display-name: Load test
    description: >-
      Measures how many shoppers one web server and one database node handle, on a copy of the shop. The live shop gets
      no request, order or email. It takes about 15 minutes. Scale for event then takes a number of shoppers.
    parameters:
      - string:
          name: MAX_P95
          default: "2"
          trim: true
          description: Seconds within which 95 % of the requests must be answered.
      - string:
          name: MAX_ERRORS
          default: "1"
          trim: true
          description: Percent of the requests that may fail.
      - string:
          name: SCENARIO
          default: ""
          trim: true
          description: >-
            Path of your own locustfile, a .py file in the repository of the platform file. Empty means the default:
            browse, search, cart and checkout.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 400
          num-to-keep: 100
          artifact-days-to-keep: 400
          artifact-num-to-keep: 100
      - durability:
          hint: MAX_SURVIVABILITY
