<?xml version="1.0" encoding="utf-8"?>
<flow-definition plugin="workflow-job">
  <definition class="org.jenkinsci.plugins.workflow.cps.CpsFlowDefinition" plugin="workflow-cps">
    <script>import groovy.json.JsonOutput
withEnv([
    'THEMS_FOLDER=shop',
    'THEMS_PLATFORM_REPOSITORY=https://git.example.com/shop/platform.git',
    'THEMS_PLATFORM_BRANCH=main',
    'THEMS_PLATFORM_DIRECTORY=it\'s $HOME \\u0041/',
    'THEMS_REPOSITORY=https://git.example.com/shop/thems-jobs.git',
    'THEMS_PACKAGE_VERSION=v1',
]) {
scaleForEvent()
}

void scaleForEvent(Map settings = [:]) {
    themsJob([command: 'scale', approval: true, dryRun: params.DRY_RUN, parameters: [
        tier: [web: params.WEB, db: params.DB], shoppers: params.SHOPPERS, until: params.UNTIL, event: params.EVENT,
        reason: params.REASON,
        form: [shoppers: 'SHOPPERS', 'tier web': 'WEB', 'tier db': 'DB', until: 'UNTIL', event: 'EVENT',
               reason: 'REASON', extend: 'EVENT', end: 'EVENT'],
    ]] + settings)
}

void themsJob(Map job) {
    Map end = job.approval ? runOnAgent(job, 'plan', job.parameters + ['dry-run': true, 'detailed-exitcode': true])
                           : runOnAgent(job, 'report', job.parameters)
    while (job.approval &amp;&amp; !job.dryRun &amp;&amp; end.question) { // repeat if another run has changed the plan
        String approver = stage('Wait for approval') { approve(end) }
        end = runOnAgent(job, 'report', job.parameters + ['expect-plan': end.digest, 'approved-by': approver])
        if (end.question &amp;&amp; approver) { notifyApprover(approver, end.question) }
    }
    setResult(job.dryRun &amp;&amp; end.code == 3 ? end + [code: 0] : end) // a dry run that finds changes succeeds
}
String approve(Map plan) {
    String approver = '', answer = 'Not approved: nothing was changed.'
    currentBuild.description = plan.text + 'Waiting for approval: see &quot;Paused for Input&quot;. Nothing has been changed yet.'
    try {
        timeout(time: 12, unit: 'HOURS') {
            approver = input(message: plan.question + ' After 12 hours, the build ends and changes nothing.',
                             id: 'Approval', ok: 'Apply', submitter: env.THEMS_APPROVERS ?: '',
                             submitterParameter: 'approver') ?: ''
        }
        answer = &quot;Approved by ${approver ?: 'an anonymous user'}; the log shows the progress. &quot;
    } finally {
        currentBuild.description = plan.text + answer
    }
    return approver
}
void notifyApprover(String approver, String question) {
    catchError(message: 'The approver could not be emailed.', buildResult: 'SUCCESS', catchInterruptions: false) {
        mail(to: approver, subject: &quot;${env.JOB_NAME} #${env.BUILD_NUMBER} needs approval again&quot;,
             body: &quot;${question}\n\n${env.BUILD_URL}&quot;)
    }
}
Map runOnAgent(Map job, String folder, Map options) {
    Map end = [code: -1, text: '', message: '', digest: '', question: '', note: '']
    List&lt;String&gt; starters = currentBuild.getBuildCauses().collect { describeCause(it) }
    String label = starters.findAll { it != 'Started by timer' } ? '' : env.THEMS_SCHEDULED_AGENT
    stage(folder == 'plan' ? 'Plan' : 'Run') {
        node(label ?: env.THEMS_AGENT ?: 'thems-jobs') {
            dir('thems-jobs') {
                Map all = options + ['report-dir': &quot;${pwd()}/${folder}&quot;, 'started-by': starters.join(', ')]
                Map ready = job + [variables: fetchSources(end) + &quot;THEMS_REPORT=${all.'report-dir'}&quot;]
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
String describeCause(Object cause) {
    boolean isTimer = cause.get('_class') == 'hudson.triggers.TimerTrigger$TimerTriggerCause'
    return isTimer ? 'Started by timer' : cause.get('userName') ?: cause.get('shortDescription')
}
List fetchSources(Map end) {
    if (!env.THEMS_PLATFORM_REPOSITORY) { // loaded as a shared library: the package must have the library's version
        checkout(env.THEMS_REPOSITORY ? gitSource(env.THEMS_REPOSITORY, env.'library.thems-jobs.version') : scm)
        return [&quot;THEMS_LIBRARY_VERSION=${libraryResource('version.txt').trim()}&quot;]
    }
    String platform = fetchSource('platform', env.THEMS_PLATFORM_REPOSITORY, &quot;refs/heads/${env.THEMS_PLATFORM_BRANCH}&quot;)
    String code = env.THEMS_REPOSITORY ? fetchSource('package', env.THEMS_REPOSITORY, env.THEMS_PACKAGE_VERSION) : '-'
    end.note = platform &amp;&amp; code ? '' : 'Git cannot be reached, so the agent uses its last copy.\n'
    return [&quot;THEMS_FETCHED=${platform} ${code}&quot;]
}
String fetchSource(String name, String url, String version) {
    String fetched = ''
    catchError(message: &quot;Cannot fetch the ${name}.&quot;, buildResult: 'UNSTABLE', catchInterruptions: false) {
        dir(&quot;fetched-${name}&quot;) { checkout(scm: gitSource(url, version), changelog: false, poll: false) }
        fetched = name
    }
    return fetched
}
Object gitSource(String url, String version) {
    Map from = [url: url] + (env.THEMS_REPOSITORY_CREDENTIALS ? [credentialsId: env.THEMS_REPOSITORY_CREDENTIALS] : [:])
    return scmGit(branches: [[name: version]], userRemoteConfigs: [from], extensions: [cloneOption(timeout: 1)])
}
int runQueued(Map job, String folder, Map options) {
    Map run = [over: false, code: -1]
    String text = currentBuild.description, status = ''
    parallel(run: {
        try { run.code = runCommand(job, options) } finally { run.over = true }
    }, page: {
        while (!run.over &amp;&amp; (!status || status.startsWith('Waits for'))) {
            sleep(time: 10)
            status = fileExists(&quot;${folder}/message.txt&quot;) ? readFile(&quot;${folder}/message.txt&quot;).trim() : ''
            if (status.startsWith('Waits for')) { currentBuild.description = text + status }
        }
    })
    return run.code
}
int runCommand(Map job, Map options) {
    String temp = pwd(tmp: true), script = env.THEMS_PLATFORM_REPOSITORY ? 'launch' : 'agent'
    writeFile(file: &quot;${temp}/parameters.json&quot;, text: JsonOutput.toJson(options), encoding: 'UTF-8')
    writeFile(file: &quot;${temp}/agent.sh&quot;, text: libraryResource(&quot;bootstrap/${script}.sh&quot;), encoding: 'UTF-8')
    List&lt;String&gt; variables = [&quot;THEMS_PLACE=${temp}&quot;, &quot;THEMS_COMMAND=${job.command}&quot;, 'COLUMNS=160',
                          &quot;THEMS_SECRETS=${listSecrets(job).join(' ')}&quot;, // errors name credentials by id
                          &quot;THEMS_ASKED_AT_MS=${currentBuild.startTimeInMillis}&quot;] // relative times count from here
    List pairs = listSecrets(job).collect { it.tokenize('=') }
    withCredentials(pairs.collect { file(variable: it[0], credentialsId: it[1]) }) {
        withEnv(variables + job.variables) {
            sh(returnStatus: true, label: job.command,
               script: 'exec sh &quot;$THEMS_PLACE/agent.sh&quot; $THEMS_COMMAND --parameters &quot;$THEMS_PLACE/parameters.json&quot;')
        }
    }
}
List listSecrets(Map job) {
    List own = (job.credentials ?: job.ownCredentials ?: [:]).collect { name, id -&gt; &quot;${name}=${id}&quot; }
    String all = job.credentials ? '' : env.THEMS_SECRETS ?: libraryResource('jenkins/secrets.txt')
    return [own.join(' '), all].join(' ').tokenize()
}
void publishReport(String folder, Map end) {
    catchError(message: 'The report could not be archived.', buildResult: 'UNSTABLE', catchInterruptions: false) {
        if (fileExists(&quot;${folder}/message.txt&quot;)) {
            end.putAll(text: end.note + readFile(&quot;${folder}/plan.txt&quot;),
                       digest: readFile(&quot;${folder}/digest.txt&quot;).trim(),
                       message: readFile(&quot;${folder}/message.txt&quot;).trim(),
                       question: readFile(&quot;${folder}/question.txt&quot;).trim())
            currentBuild.description = end.text + end.message
        }
        if (fileExists(&quot;${folder}/idle.txt&quot;)) { return }
        archiveArtifacts(artifacts: &quot;${folder}/**&quot;, allowEmptyArchive: true)
        junit(testResults: &quot;${folder}/gates.xml&quot;, allowEmptyResults: true, skipMarkingBuildUnstable: true)
        publishHTML(target: [reportName: folder, reportDir: folder, reportFiles: 'report.html', keepAll: true,
                             allowMissing: true, alwaysLinkToLastBuild: true])
    }
}
void setResult(Map end) {
    String result = [0: 'SUCCESS', 3: 'UNSTABLE', 4: 'UNSTABLE', 5: 'UNSTABLE', 143: 'ABORTED'].get(end.code)
    String message = end.message
    if (!message) {
        message = &quot;thems-jobs ${end.code &lt; 0 ? 'was lost' : 'ended'} (${end.code}), see the log. You can run it again.&quot;
        currentBuild.description = message
    }
    if (result == 'UNSTABLE') { unstable(message) }
    if (result == 'ABORTED') { currentBuild.result = result }
    if (result in [null, 'ABORTED']) { error(message) }
}

String libraryResource(String path) {
    return [
        'bootstrap/launch.sh': '''#!/bin/sh
# Runs thems-jobs on a Jenkins agent, in the agent\'s copy of the platform\'s repository. All jobs share that copy, so
# they also run while git is down or its last commit is invalid.
# THEMS_FETCHED names the checkouts that this build has made: platform, package.
# Usage: launch.sh COMMAND [OPTION...]
set -eu
home=${XDG_DATA_HOME:-$HOME/.local/share}/thems-jobs/$THEMS_FOLDER

refuse() {
    text=&quot;$1 Nothing was changed. To run it without Jenkins, type this in the platform\'s directory: thems-jobs $THEMS_COMMAND (--help lists its options)&quot;
    echo &quot;thems-jobs agent: $text&quot; &gt;&amp;2
    mkdir -p &quot;$THEMS_REPORT&quot;
    (cd &quot;$THEMS_REPORT&quot; &amp;&amp; touch plan.txt digest.txt question.txt &amp;&amp; echo &quot;$text&quot; &gt; message.txt)
    exit 2
}

# update NAME: make the copy match this build\'s checkout. Files that runs have written stay, unless git changes them too.
update() {
    git init --quiet &quot;$home/$1&quot;
    find &quot;$home/$1/.git&quot; -maxdepth 3 -name \'*.lock\' -delete # left by a killed build
    git -C &quot;$home/$1&quot; fetch --quiet &quot;$PWD/fetched-$1&quot; HEAD
    if ! [ -f &quot;$home/$1.complete&quot; ]; then
        git -C &quot;$home/$1&quot; reset --quiet --hard FETCH_HEAD
    elif ! git -C &quot;$home/$1&quot; reset --quiet --keep FETCH_HEAD 2&gt;/dev/null; then
        for commit in HEAD FETCH_HEAD; do git -C &quot;$home/$1&quot; ls-tree -r -z --name-only $commit; done | sort -zu |
            tar -C &quot;$home/$1&quot; --null --ignore-failed-read -T - -cf &quot;$home/$1.replaced.tar&quot; 2&gt;/dev/null
        git -C &quot;$home/$1&quot; reset --quiet --hard FETCH_HEAD
        echo &quot;thems-jobs agent: git has changed a file that a run wrote, such as site.lock.json. The agent\'s version is in $home/$1.replaced.tar. Set shop.repository to keep them in step.&quot; &gt;&amp;2
    fi
    touch &quot;$home/$1.complete&quot;
}

# start DIRECTORY COMMAND [OPTION...]: replace this shell with thems-jobs, without the lock.
start() {
    export THEMS_DIRECTORY=&quot;$1&quot;
    shift
    if [ -n &quot;${THEMS_REPOSITORY:-}&quot; ]; then
        cd &quot;$home/package&quot;
        exec sh resources/bootstrap/agent.sh &quot;$@&quot; # it releases the lock
    fi
    cd &quot;$THEMS_DIRECTORY&quot;
    exec thems-jobs &quot;$@&quot; 8&gt;&amp;-
}

# validate CHECKOUT [OPTION]: print its errors.
validate() { (start &quot;$1/${THEMS_PLATFORM_DIRECTORY:-}&quot; validate ${2:+&quot;$2&quot;} &gt;/dev/null) 2&gt;&amp;1; }

# reject NEW OLD ERRORS: say that the jobs use the commit OLD.
reject() {
    THEMS_REJECTED=$(printf \'Commit %.8s is invalid, so the jobs use commit %.8s. %.2000s\' &quot;$1&quot; &quot;$2&quot; &quot;${3%Nothing was changed.*}&quot;)
    echo &quot;thems-jobs agent: $THEMS_REJECTED&quot; &gt;&amp;2
}

# For an agent without a copy: fail if it has got an earlier commit, because only that one is valid.
check_first_commit() {
    new=$(git -C fetched-platform rev-parse HEAD)
    errors=$(validate &quot;$PWD/fetched-platform&quot;) &amp;&amp; return 0
    for old in $(git -C fetched-platform rev-list --first-parent --skip=1 --max-count=10 HEAD); do
        git -C fetched-platform checkout --quiet --detach &quot;$old&quot;
        if validate &quot;$PWD/fetched-platform&quot; &gt;/dev/null; then
            reject &quot;$new&quot; &quot;$old&quot; &quot;$errors&quot;
            update platform 8&gt;&amp;-
            break
        fi
    done
    git -C fetched-platform checkout --quiet --detach &quot;$new&quot;
    [ -z &quot;$THEMS_REJECTED&quot; ]
}

# Succeed unless this build has fetched a new commit that is invalid. Then THEMS_REJECTED says why.
check_commit() {
    [ -f &quot;$home/platform.complete&quot; ] || { check_first_commit; return; }
    old=$(git -C &quot;$home/platform&quot; rev-parse HEAD) new=$(git -C fetched-platform rev-parse HEAD)
    [ &quot;$new&quot; != &quot;$old&quot; ] || return 0
    errors=$(validate &quot;$PWD/fetched-platform&quot;) &amp;&amp; return 0
    if ! validate &quot;$home/platform&quot; &gt;/dev/null; then # as without a site manifest: only the platform file counts
        errors=$(validate &quot;$PWD/fetched-platform&quot; --print) &amp;&amp; return 0
    fi
    reject &quot;$new&quot; &quot;$old&quot; &quot;$errors&quot;
    return 1
}

PATH=$PATH:$HOME/.local/bin
[ -n &quot;${THEMS_REPOSITORY:-}&quot; ] || command -v thems-jobs &gt;/dev/null ||
    refuse &quot;thems-jobs is not on this agent\'s PATH: install it, or set jenkins.package_repository.&quot;
mkdir -p &quot;$home&quot;
exec 8&gt;&quot;$home/lock&quot;
flock 8
THEMS_STALE=\'\' THEMS_REJECTED=\'\'
for name in ${THEMS_REPOSITORY:+package} platform; do
    case &quot; ${THEMS_FETCHED:-} &quot; in
        *&quot; $name &quot;*) if [ &quot;$name&quot; = package ] || check_commit; then update &quot;$name&quot; 8&gt;&amp;-; fi ;;
        *) THEMS_STALE=yes ;;
    esac
    [ -f &quot;$home/$name.complete&quot; ] || refuse &quot;The $name repository cannot be fetched (see the log), and this agent has no copy yet.&quot;
done
export THEMS_STALE THEMS_REJECTED
directory=$home/platform/${THEMS_PLATFORM_DIRECTORY:-}
[ -d &quot;$directory&quot; ] || refuse &quot;The platform\'s repository has no directory $THEMS_PLATFORM_DIRECTORY.&quot;
install -d -m 700 &quot;$directory/backups&quot; &quot;$directory/secrets&quot; # git ignores them
start &quot;$directory&quot; &quot;$@&quot;
''',
        'jenkins/secrets.txt': '''THEMS_PROXMOX_TOKEN_FILE=thems-proxmox-token
THEMS_SSH_KEY_FILE=thems-ssh-key
THEMS_DATABASE_CA_KEY_FILE=thems-database-ca-key
THEMS_DATABASE_PASSWORD_FILE=thems-database-password
THEMS_PROXYSQL_PASSWORD_FILE=thems-proxysql-password
THEMS_SHOP_DATABASE_PASSWORD_FILE=thems-shop-database-password
''',
    ].get(path)
}
</script>
    <sandbox>true</sandbox>
  </definition>
  <actions/>
  <description>Adds servers for a fashion show, a sale or a campaign. Enter how many shoppers or servers, and until when. The plan shows the expected duration and the safety checks, and is applied after approval. Afterwards the shop scales back in automatically, with zero downtime.

Defined in git: jobs/scale-for-event.yaml. Changes made here show up as drift in Sync Jenkins jobs.</description>
  <keepDependencies>false</keepDependencies>
  <disabled>false</disabled>
  <displayName>Scale for event</displayName>
  <properties>
    <jenkins.model.BuildDiscarderProperty>
      <strategy class="hudson.tasks.LogRotator">
        <daysToKeep>400</daysToKeep>
        <numToKeep>500</numToKeep>
        <artifactDaysToKeep>180</artifactDaysToKeep>
        <artifactNumToKeep>200</artifactNumToKeep>
      </strategy>
    </jenkins.model.BuildDiscarderProperty>
    <org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
      <hint>MAX_SURVIVABILITY</hint>
    </org.jenkinsci.plugins.workflow.job.properties.DurabilityHintJobProperty>
    <hudson.model.ParametersDefinitionProperty>
      <parameterDefinitions>
        <hudson.model.StringParameterDefinition>
          <name>SHOPPERS</name>
          <description>How many people shop at the same time at the peak, for example 5000. The plan computes the servers from the last Load test. Or leave it empty, and fill in WEB and DB.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>WEB</name>
          <description>Total number of web servers, for example 6. Empty means no change.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>DB</name>
          <description>Total number of database nodes, for example 5. It must be odd, because the cluster needs a majority. More nodes serve more page views, unless read_write_splitting is off. Checkouts still have one writer. Empty means no change.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>UNTIL</name>
          <description>When the event ends: 23:00, 11pm, tomorrow 2:00, 25 Dec 23:00, friday, or 6 hours. The plan shows the exact time. To change the end of an event, fill in only this and EVENT; enter now to end it.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>EVENT</name>
          <description>A short name without spaces, for example autumn-gala. If events overlap, the larger number applies. Reuse the name of your own event to change its numbers; another user's can only be raised. Empty creates an event named after you and the time.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.StringParameterDefinition>
          <name>REASON</name>
          <description>Why the capacity is needed. It appears in the report, with your name.</description>
          <defaultValue/>
          <trim>true</trim>
        </hudson.model.StringParameterDefinition>
        <hudson.model.BooleanParameterDefinition>
          <name>DRY_RUN</name>
          <description>Show the plan, its expected duration and the safety checks. Nothing is changed.</description>
          <defaultValue>false</defaultValue>
        </hudson.model.BooleanParameterDefinition>
      </parameterDefinitions>
    </hudson.model.ParametersDefinitionProperty>
  </properties>
</flow-definition>
