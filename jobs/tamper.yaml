- job:
    name: "{jenkins-folder}/tamper"
    defaults: pipeline
    jenkinsfile: tamper.Jenkinsfile
    display-name: Tamper check
    description: >-
      Lists new privileged users, API keys, webhooks, payment settings and checkout scripts, or accepts them. Yellow:
      there is such a change. Routine does this every few minutes.
    parameters:
      - string:
          name: ACCEPT
          default: ""
          trim: true
          description: The IDs of intended changes, from their alerts. Leave it empty to list all changes.
    properties:
      - build-discarder:
          days-to-keep: 365
          num-to-keep: 500
          artifact-days-to-keep: 365
          artifact-num-to-keep: 500
      - durability:
          hint: PERFORMANCE_OPTIMIZED
