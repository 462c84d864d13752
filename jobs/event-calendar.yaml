- job:
    name: "{jenkins-folder}/event-calendar"
    defaults: pipeline
    jenkinsfile: event-calendar.Jenkinsfile
    display-name: Event calendar
    description: >-
      Scales out ahead of each event in the calendar in git, and back in when it ends. Runs every ten minutes and
      usually has nothing to do. Red: the calendar is invalid. Yellow: an event in the next two weeks would exceed the
      free capacity.
    triggers:
      - timed: H/10 * * * *
    properties:
      - build-discarder:
          days-to-keep: 30
          num-to-keep: 2000
          artifact-days-to-keep: 30
          artifact-num-to-keep: 300
      - durability:
          hint: PERFORMANCE_OPTIMIZED
