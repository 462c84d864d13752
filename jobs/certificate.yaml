- job:
    name: "{jenkins-folder}/certificate"
    defaults: pipeline
    jenkinsfile: certificate.Jenkinsfile
    display-name: Renew certificates
    description: >-
      Runs every night. Renews the public TLS certificate once a third of its lifetime or less is left, and installs it
      on all load balancers without dropping connections. Fails if a certificate from a file expires within three days.
      Also renews the VMs' mTLS certificates well before they expire.
    triggers:
      - timed: H 4 * * *
    properties:
      - build-discarder:
          days-to-keep: 180
          num-to-keep: 200
          artifact-days-to-keep: 60
          artifact-num-to-keep: 100
      - durability:
          hint: PERFORMANCE_OPTIMIZED
