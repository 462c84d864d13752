// The job "Sync Jenkins jobs". See jobs-sync.yaml for its schedule and parameters.
@Library('thems-jobs') _

jobsSync(ownCredentials: [THEMS_JENKINS_TOKEN_FILE: 'thems-jenkins-token'])
