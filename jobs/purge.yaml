- job:
    name: "{jenkins-folder}/purge"
    defaults: pipeline
    jenkinsfile: purge.Jenkinsfile
    display-name: Purge caches
    description: >-
      Empties the page and media caches of all load balancers and edges, at once. Deletes no media. The web servers have
      more to do until the caches are full again, so avoid it during a rush.
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
