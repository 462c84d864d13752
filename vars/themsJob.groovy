import groovy.json.JsonOutput

/** Run a job (keys: see themsJob.txt), and map its exit code to the build result. */
void call(Map job) {
    Map end = job.approval ? runOnAgent(job, 'plan', job.parameters + ['dry-run': true, 'detailed-exitcode': true])
                           : runOnAgent(job, 'report', job.parameters)
    while (job.approval && !job.dryRun && end.question) { // repeat if another run has changed the plan
        String approver = stage('Wait for approval') { approve(end) }
        end = runOnAgent(job, 'report', job.parameters + ['expect-plan': end.digest, 'approved-by': approver])
        if (end.question && approver) { notifyApprover(approver, end.question) }
    }
    setResult(job.dryRun && end.code == 3 ? end + [code: 0] : end) // a dry run that finds changes succeeds
}

/** Wait for approval of a plan, without holding an agent. Return the approver. */
String approve(Map plan) {
    String approver = '', answer = 'Not approved: nothing was changed.'
    currentBuild.description = plan.text + 'Waiting for approval: see "Paused for Input". Nothing has been changed yet.'
    try {
        timeout(time: 12, unit: 'HOURS') {
            approver = input(message: plan.question + ' After 12 hours, the build ends and changes nothing.',
                             id: 'Approval', ok: 'Apply', submitter: env.THEMS_APPROVERS ?: '',
                             submitterParameter: 'approver') ?: ''
        }
        answer = "Approved by ${approver ?: 'an anonymous user'}; the log shows the progress. "
    } finally {
        currentBuild.description = plan.text + answer
    }
    return approver
}

/** Email the approver that the plan has changed and needs approval again: they may have left the page. */
void notifyApprover(String approver, String question) {
    catchError(message: 'The approver could not be emailed.', buildResult: 'SUCCESS', catchInterruptions: false) {
        mail(to: approver, subject: "${env.JOB_NAME} #${env.BUILD_NUMBER} needs approval again",
             body: "${question}\n\n${env.BUILD_URL}")
    }
}

/** Run a job on an agent, with its report in `folder`. Return [code, text, message, digest, question]. */
Map runOnAgent(Map job, String folder, Map options) {
    Map end = [code: -1, text: '', message: '', digest: '', question: '', note: '']
    List<String> starters = currentBuild.getBuildCauses().collect { describeCause(it) }
    String label = starters.findAll { it != 'Started by timer' } ? '' : env.THEMS_SCHEDULED_AGENT
    stage(folder == 'plan' ? 'Plan' : 'Run') {
        node(label ?: env.THEMS_AGENT ?: 'thems-jobs') {
            dir('thems-jobs') {
                Map all = options + ['report-dir': "${pwd()}/${folder}", 'started-by': starters.join(', ')]
                Map ready = job + [variables: fetchSources(end) + "THEMS_REPORT=${all.'report-dir'}"]
                dir(folder) { deleteDir() }
                try {
                    timeout(time: job.minutes ?: 180) {
                        end.code = options.'expect-plan' ? runQueued(ready, folder, all) : runCommand(ready, all)
                    }
                } finally {
                    publishReport(folder, end)
                }
            }
        }
    }
    return end
}

/** Return who or what started a build. Jenkins translates a cause's description, so a timer is known by its class. */
String describeCause(Object cause) {
    boolean isTimer = cause.get('_class') == 'hudson.triggers.TimerTrigger$TimerTriggerCause'
    return isTimer ? 'Started by timer' : cause.get('userName') ?: cause.get('shortDescription')
}

/** Check out what the command needs, and return the variables for its script. If git is down, add a note to `end`. */
List fetchSources(Map end) {
    if (!env.THEMS_PLATFORM_REPOSITORY) { // loaded as a shared library: the package must have the library's version
        checkout(env.THEMS_REPOSITORY ? gitSource(env.THEMS_REPOSITORY, env.'library.thems-jobs.version') : scm)
        return ["THEMS_LIBRARY_VERSION=${libraryResource('version.txt').trim()}"]
    }
    String platform = fetchSource('platform', env.THEMS_PLATFORM_REPOSITORY, "refs/heads/${env.THEMS_PLATFORM_BRANCH}")
    String code = env.THEMS_REPOSITORY ? fetchSource('package', env.THEMS_REPOSITORY, env.THEMS_PACKAGE_VERSION) : '-'
    end.note = platform && code ? '' : 'Git cannot be reached, so the agent uses its last copy.\n'
    return ["THEMS_FETCHED=${platform} ${code}"]
}

/** Check out a repository for launch.sh. Return `name`, or '' if that fails. */
String fetchSource(String name, String url, String version) {
    String fetched = ''
    catchError(message: "Cannot fetch the ${name}.", buildResult: 'UNSTABLE', catchInterruptions: false) {
        dir("fetched-${name}") { checkout(scm: gitSource(url, version), changelog: false, poll: false) }
        fetched = name
    }
    return fetched
}

/** Return a git repository as an SCM. A server that hangs is given up after a minute. */
Object gitSource(String url, String version) {
    Map from = [url: url] + (env.THEMS_REPOSITORY_CREDENTIALS ? [credentialsId: env.THEMS_REPOSITORY_CREDENTIALS] : [:])
    return scmGit(branches: [[name: version]], userRemoteConfigs: [from], extensions: [cloneOption(timeout: 1)])
}

/** Run the command and return its exit code. While it waits for the run lock, show the holder on the build page. */
int runQueued(Map job, String folder, Map options) {
    Map run = [over: false, code: -1]
    String text = currentBuild.description, status = ''
    parallel(run: {
        try { run.code = runCommand(job, options) } finally { run.over = true }
    }, page: {
        while (!run.over && (!status || status.startsWith('Waits for'))) {
            sleep(time: 10)
            status = fileExists("${folder}/message.txt") ? readFile("${folder}/message.txt").trim() : ''
            if (status.startsWith('Waits for')) { currentBuild.description = text + status }
        }
    })
    return run.code
}

/** Run the job's command with its credentials. Return the exit code. */
int runCommand(Map job, Map options) {
    String temp = pwd(tmp: true), script = env.THEMS_PLATFORM_REPOSITORY ? 'launch' : 'agent'
    writeFile(file: "${temp}/parameters.json", text: JsonOutput.toJson(options), encoding: 'UTF-8')
    writeFile(file: "${temp}/agent.sh", text: libraryResource("bootstrap/${script}.sh"), encoding: 'UTF-8')
    List<String> variables = ["THEMS_PLACE=${temp}", "THEMS_COMMAND=${job.command}", 'COLUMNS=160',
                          "THEMS_SECRETS=${listSecrets(job).join(' ')}", // errors name credentials by id
                          "THEMS_ASKED_AT_MS=${currentBuild.startTimeInMillis}"] // relative times count from here
    List pairs = listSecrets(job).collect { it.tokenize('=') }
    withCredentials(pairs.collect { file(variable: it[0], credentialsId: it[1]) }) {
        withEnv(variables + job.variables) {
            sh(returnStatus: true, label: job.command,
               script: 'exec sh "$THEMS_PLACE/agent.sh" $THEMS_COMMAND --parameters "$THEMS_PLACE/parameters.json"')
        }
    }
}

/** Return the job's secret files as VARIABLE=credential: its own, the shared ones (THEMS_SECRETS), or both. */
List listSecrets(Map job) {
    List own = (job.credentials ?: job.ownCredentials ?: [:]).collect { name, id -> "${name}=${id}" }
    String all = job.credentials ? '' : env.THEMS_SECRETS ?: libraryResource('jenkins/secrets.txt')
    return [own.join(' '), all].join(' ').tokenize()
}

/** Archive and publish the report in `folder`, and add its texts to `end`. */
void publishReport(String folder, Map end) {
    catchError(message: 'The report could not be archived.', buildResult: 'UNSTABLE', catchInterruptions: false) {
        if (fileExists("${folder}/message.txt")) {
            end.putAll(text: end.note + readFile("${folder}/plan.txt"),
                       digest: readFile("${folder}/digest.txt").trim(),
                       message: readFile("${folder}/message.txt").trim(),
                       question: readFile("${folder}/question.txt").trim())
            currentBuild.description = end.text + end.message
        }
        if (fileExists("${folder}/idle.txt")) { return }
        archiveArtifacts(artifacts: "${folder}/**", allowEmptyArchive: true)
        junit(testResults: "${folder}/gates.xml", allowEmptyResults: true, skipMarkingBuildUnstable: true)
        publishHTML(target: [reportName: folder, reportDir: folder, reportFiles: 'report.html', keepAll: true,
                             allowMissing: true, alwaysLinkToLastBuild: true])
    }
}

/** Set the build result from the exit code. An unknown code, such as that of a lost process (-1, -2), is a failure. */
void setResult(Map end) {
    String result = [0: 'SUCCESS', 3: 'UNSTABLE', 4: 'UNSTABLE', 5: 'UNSTABLE', 143: 'ABORTED'].get(end.code)
    String message = end.message
    if (!message) {
        message = "thems-jobs ${end.code < 0 ? 'was lost' : 'ended'} (${end.code}), see the log. You can run it again."
        currentBuild.description = message
    }
    if (result == 'UNSTABLE') { unstable(message) }
    if (result == 'ABORTED') { currentBuild.result = result }
    if (result in [null, 'ABORTED']) { error(message) }
}
