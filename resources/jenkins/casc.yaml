# FOR A NEW CONTROLLER ONLY. On one that is in use, this file REPLACES the agents, views, roles, security realm, global
# variables, executors and URL. For such a controller, see "A controller that is in use" in
# docs/getting-started/jenkins.md.
#
# A Jenkins controller for thems-jobs, for the configuration-as-code plugin (point CASC_JENKINS_CONFIG at this file).
# It contains no secrets. At startup, Jenkins reads two passwords from files that only its account may read. The entire
# file is the password, including a trailing newline.
#
# `thems-jobs jobs-sync apply` creates the folder and the jobs, and uploads these secrets as the folder's credentials:
#   thems-proxmox-token
#   thems-ssh-key

jenkins:
  systemMessage: "The shop's platform. Jobs are defined in git: see Sync Jenkins jobs."
  # Nothing is built on the controller, because builds could read its secrets.
  numExecutors: 0
  securityRealm:
    local:
      allowsSignup: false
      # Create people's accounts under Manage Jenkins, Users. Then add them to a role below.
      users:
        - id: admin
          password: "${readFile:/etc/jenkins/secrets/jenkins-admin-password}"
        - id: "jobs-sync"
          password: "${readFile:/etc/jenkins/secrets/jenkins-token}"
  authorizationStrategy:
    roleBased:
      roles:
        global:
          - name: administer
            description: Configure Jenkins, and read all secrets
            permissions: [Overall/Administer]
            entries:
              - user: admin
          - name: sign-in
            description: See the start page
            permissions: [Overall/Read, View/Read]
            entries:
              - group: authenticated
          - name: create-folder
            description: For jobs-sync
            permissions: [Job/Create]
            entries:
              - user: "jobs-sync"
        items:
          - name: press
            description: Start jobs and read their reports
            pattern: "shop(/.*)?"
            permissions: [Job/Read, Job/Build]
            entries: [] # such as [{user: anna}, {user: ben}]
          - name: approve
            description: Also approve plans and abort builds. Add the same people to jenkins.approvers in the platform file
            pattern: "shop(/.*)?"
            permissions: [Job/Read, Job/Build, Job/Cancel]
            entries: []
          - name: sync
            description: For jobs-sync
            pattern: "shop(/.*)?"
            permissions: [Job/Read, Job/Create, Job/Configure, Credentials/View, Credentials/Create, Credentials/Update]
            entries:
              - user: "jobs-sync"
  globalNodeProperties:
    - envVars:
        env:
          # Who may approve a plan while the platform file has no jenkins.approvers. Administrators always may.
          - key: THEMS_APPROVERS
            value: admin
          # Builds that a timer starts run on agents with this label, so that a person's build never waits for them.
          - key: THEMS_SCHEDULED_AGENT
            value: thems-jobs-scheduled
  # Start both agents on the same host, with the same account: they share one copy of the platform's repository.
  nodes:
    - permanent:
        name: buttons
        labelString: thems-jobs
        mode: EXCLUSIVE
        # Only one run changes the platform at a time. The other executors serve queued runs and dry runs.
        numExecutors: 4
        remoteFS: /var/lib/jenkins-agent/buttons
        launcher: inbound
    - permanent:
        name: schedules
        labelString: thems-jobs-scheduled
        mode: EXCLUSIVE
        # One for each command that can take long, so that the next Routine always finds an executor.
        numExecutors: 12
        remoteFS: /var/lib/jenkins-agent/schedules
        launcher: inbound
  views:
    - all:
        name: all
    - list:
        name: Buttons
        recurse: true
        includeRegex: "shop/(?!(backup|certificate|daily-report|hourly-update|jobs-sync|os-upgrade|restore-test|routine)$).*"
        columns: [status, jobName, lastSuccess, lastFailure, lastDuration, buildButton]
    - list:
        name: Schedules
        recurse: true
        includeRegex: "shop/(backup|certificate|daily-report|hourly-update|jobs-sync|os-upgrade|restore-test|routine)"
        columns: [status, weather, jobName, lastSuccess, lastFailure, lastDuration, buildButton]
  primaryView:
    list:
      name: Buttons

unclassified:
  location:
    url: "https://jenkins.example.com/"
  timestamper:
    allPipelines: true
