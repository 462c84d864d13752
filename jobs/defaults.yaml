# Settings shared by all jobs. Leave them: `thems-jobs jobs-sync` takes them from the platform file and its repository,
# and writes each Jenkinsfile into its job. Only a fork that has set git-url runs its jobs in the fork instead.
- defaults:
    name: global
    # The folder in Jenkins that holds the jobs.
    jenkins-folder: shop
    # The URL of this repository. Jenkins fetches the Jenkinsfiles from it, and the shared library.
    git-url: https://git.example.com/shop/thems-jobs.git
    git-branch: main
    # Id of the Jenkins credential with read access to it; "" for none.
    git-credentials: ""
    # The name under which Jenkinsfiles load the shared library: @Library('thems-jobs').
    library: thems-jobs

- defaults:
    name: pipeline
    project-type: pipeline
    concurrent: false # scheduled builds must not pile up
    disabled: false
    pipeline-scm:
      scm:
        - this-repository:
            git-url: "{git-url}"
            git-branch: "{git-branch}"
            git-credentials: "{git-credentials}"
      script-path: "jobs/{jenkinsfile}"
      lightweight-checkout: true

- scm:
    name: this-repository
    scm:
      - git:
          url: "{git-url}"
          branches:
            - "*/{git-branch}"
          credentials-id: "{git-credentials}"
          wipe-workspace: false

# What happens to a running build when the controller stops: MAX_SURVIVABILITY resumes it. PERFORMANCE_OPTIMIZED loses
# it but writes less to disk, which suits scheduled jobs.
- property:
    name: durability
    properties:
      - raw:
          xml: |
            <org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
              <hint>{hint}</hint>
            </org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>

- parameter:
    name: dry-run
    parameters:
      - bool:
          name: DRY_RUN
          default: false
          description: Show the plan, its expected duration and the safety checks. Nothing is changed.
