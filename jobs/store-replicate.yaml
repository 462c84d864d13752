- job:
    name: "{jenkins-folder}/store-replicate"
    defaults: pipeline
    concurrent: true # a repair must not wait for a run that loops
    jenkinsfile: store-replicate.Jenkinsfile
    display-name: Replicate object storage
    description: >-
      Copies new objects to the offsite replica, and compares all objects once a night. Yellow: replication would delete
      so many objects from the replica that it needs confirmation. Routine does this every 45 s.
    parameters:
      - string:
          name: MAX_DELETE
          default: ""
          trim: true
          description: Confirms that this many objects may be deleted from the replica. The alert has the number.
      - bool:
          name: FROM_REPLICA
          default: false
          description: Restore the objects that only the replica has. This deletes nothing.
      - dry-run
    properties:
      - build-discarder:
          days-to-keep: 14
          num-to-keep: 200
          artifact-days-to-keep: 14
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
