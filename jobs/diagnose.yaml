- job:
    name: "{jenkins-folder}/diagnose"
    defaults: pipeline
    jenkinsfile: diagnose.Jenkinsfile
    display-name: Diagnose
    description: >-
      Runs a command that changes nothing, such as thems-jobs status. Its output is the build's report.
    parameters:
      - choice:
          name: COMMAND
          choices: [status, doctor, logs, logs --errors, explain, binlog list, node-check, validate, alert --test]
          description: What follows thems-jobs in an alert or a runbook.
      - string:
          name: ARGUMENT
          default: ""
          trim: true
          description: For logs, the text to search for; for explain, the reference; for node-check, the node.
      - string:
          name: MACHINE
          default: ""
          trim: true
          description: For logs, only this VM.
      - string:
          name: SINCE
          default: ""
          trim: true
          description: For logs and binlog list, how far back, such as 30m or 2 days.
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
