- job:
    name: "{jenkins-folder}/jobs-sync"
    defaults: pipeline
    jenkinsfile: jobs-sync.Jenkinsfile
    display-name: Sync Jenkins jobs
    description: >-
      Compares the jobs in this folder with their definitions in git every night. Yellow: a job was changed manually, or
      git has changes that are not applied yet; the build shows the diff. It never deletes a job.
    parameters:
      - bool:
          name: APPLY
          default: false
          description: >-
            Update the jobs from git. Manual changes are lost. Build histories are kept, and disabled jobs stay
            disabled.
    triggers:
      - timed: H H(2-5) * * *
    properties:
      - build-discarder:
          days-to-keep: 90
          num-to-keep: 200
          artifact-days-to-keep: 90
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
