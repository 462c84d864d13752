- job:
    name: "{jenkins-folder}/event-calendar"
    defaults: pipeline
    jenkinsfile: event-calendar.Jenkinsfile
    display-name: Event calendar
    description: >-
      Scales out ahead of each event in the calendar in git, and back in when it ends. Red: the calendar is invalid.
      Yellow: an event in the next two weeks would exceed the free capacity. Routine does this every ten minutes.
    properties:
      - build-discarder:
          days-to-keep: 30
          num-to-keep: 200
          artifact-days-to-keep: 30
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
