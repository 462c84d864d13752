- job:
    name: "{jenkins-folder}/daily-report"
    defaults: pipeline
    jenkinsfile: daily-report.Jenkinsfile
    display-name: Daily report
    description: >-
      Every morning, reports to the shop owner on the previous day: visitors, orders, revenue, viewed products, slow
      pages and errors. Adds a GoAccess report. Changes nothing. Start it manually for another day or an event.
    parameters:
      - string:
          name: DAY
          default: ""
          trim: true
          description: A date, for example 2026-12-24. Empty means yesterday.
      - string:
          name: EVENT
          default: ""
          trim: true
          description: The name of an event, instead of a day. The report covers the time it was scaled out.
    triggers:
      - timed: H 5 * * *
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
