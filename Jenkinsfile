// This repository's multibranch pipeline: lint, test and package; on main, also sync the Jenkins jobs.
// The scheduled build of main runs all tests instead, and continues where the last one timed out.
// Set WOOCOMMERCE on the agent.
@Library('thems-jobs') _

properties([pipelineTriggers(env.BRANCH_NAME == 'main' ? [cron('H 0 * * *')] : [])])
String causes = currentBuild.getBuildCauses().collect { cause -> cause.get('_class') }.join(' ')
boolean nightly = causes == 'hudson.triggers.TimerTrigger$TimerTriggerCause'

node('thems-jobs-ci') { // Debian 12 or 13, root: the tests start lab VMs
    checkout(scm)
    timeout(time: nightly ? 23 : 2, unit: 'HOURS') {
        try {
            if (nightly) {
                stage('Nightly tests') { sh('cp .cache/results.json tests/ || true; make test-all') }
            } else {
                stage('Test') { sh('make test') }
                stage('Package') { sh('make package') }
            }
        } finally {
            if (nightly) { sh('cp tests/results.json .cache/') } // the next checkout resets that file
            junit(testResults: '.cache/groovy-tests/surefire-reports/*.xml,.cache/test-all/*.xml',
                  allowEmptyResults: true)
            archiveArtifacts(artifacts: 'dist/*.whl,docs/reference/test-results.md', allowEmptyArchive: true)
        }
    }
}
if (env.BRANCH_NAME == 'main' && !nightly) {
    jobsSync(command: 'jobs-sync apply', parameters: [yes: true],
             credentials: [THEMS_JENKINS_TOKEN_FILE: 'thems-jenkins-token'])
}
