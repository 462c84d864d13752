// This repository's own pipeline, for a multibranch job: check, test, package; on main, bring Jenkins' jobs to git.
// Every night, main is put through the rehearsals instead: faults, kills and upgrades that take hours.
@Library('thems-jobs') _

properties([pipelineTriggers(env.BRANCH_NAME == 'main' ? [cron('H 0 * * *')] : [])])
String causes = currentBuild.getBuildCauses().collect { cause -> cause.get('_class') }.join(' ')
boolean nightly = causes == 'hudson.triggers.TimerTrigger$TimerTriggerCause'

node('thems-jobs-ci') { // Debian 12 or 13, root: the tests make real machines
    checkout(scm)
    timeout(time: nightly ? 8 : 2, unit: 'HOURS') {
        try {
            if (nightly) {
                stage('Rehearsals') { sh('make test-nightly') } // the build's page of tests says what fell
            } else {
                stage('Test') { sh('make test') }
                stage('Package') { sh('make package') }
            }
        } finally {
            junit(testResults: '.cache/groovy-tests/surefire-reports/*.xml,.cache/nightly/*.xml',
                  allowEmptyResults: true)
            archiveArtifacts(artifacts: 'dist/*.whl', allowEmptyArchive: true)
        }
    }
}
if (env.BRANCH_NAME == 'main' && !nightly) {
    jobsSync(command: 'jobs-sync apply', parameters: [yes: true],
             credentials: [THEMS_JENKINS_TOKEN_FILE: 'thems-jenkins-token'])
}
