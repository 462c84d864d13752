- job:
    name: "{jenkins-folder}/scale-for-event"
    defaults: pipeline
    concurrent: true # a build that waits for approval must not block other builds
    jenkinsfile: scale-for-event.Jenkinsfile
    display-name: Scale for event
    description: >-
      Adds servers for a fashion show, a sale or a campaign. Enter how many shoppers or servers, and until when. The
      plan shows the expected duration and the safety checks, and is applied after approval. Afterwards the shop scales
      back in automatically, with zero downtime.
    parameters:
      - string:
          name: SHOPPERS
          default: ""
          trim: true
          description: >-
            How many people shop at the same time at the peak, for example 5000. The plan computes the servers from the
            last Load test. Or leave it empty, and fill in WEB and DB.
      - string:
          name: WEB
          default: ""
          trim: true
          description: Total number of web servers, for example 6. Empty means no change.
      - string:
          name: DB
          default: ""
          trim: true
          description: >-
            Total number of database nodes, for example 5. It must be odd, because the cluster needs a majority. More
            nodes serve more page views, unless read_write_splitting is off. Checkouts still have one writer. Empty
            means no change.
      - string:
          name: UNTIL
          default: ""
          trim: true
          description: >-
            When the event ends: 23:00, 11pm, tomorrow 2:00, 25 Dec 23:00, friday, or 6 hours. The plan shows the exact
            time. To change the end of an event, fill in only this and EVENT; enter now to end it.
      - string:
          name: EVENT
          default: ""
          trim: true
          description: >-
            A short name without spaces, for example autumn-gala. If events overlap, the larger number applies. Reuse
            the name of your own event to change its numbers; another user's can only be raised. Empty creates an event
            named after you and the time.
      - string:
          name: REASON
          default: ""
          trim: true
          description: Why the capacity is needed. It appears in the report, with your name.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 400
          num-to-keep: 500
          artifact-days-to-keep: 180
          artifact-num-to-keep: 200
      - durability:
          hint: MAX_SURVIVABILITY
