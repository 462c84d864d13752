/** Compare the Jenkins jobs with their definitions, and update them if APPLY is set. See jobsSync.txt. */
void call(Map settings = [:]) {
    themsJob([command: params.APPLY ? 'jobs-sync apply' : 'jobs-sync plan', minutes: 15,
              parameters: params.APPLY ? [yes: true] : ['detailed-exitcode': true]] + settings)
}
