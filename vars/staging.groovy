/** Create, remove or list staging sites. See staging.txt. */
void call(Map settings = [:]) {
    String command = params.ACTION == 'up' ? 'staging up' : params.ACTION == 'down' ? 'staging down' : ''
    Map job = command ? [command: command, approval: true, dryRun: params.DRY_RUN]
                      : [command: 'staging list', minutes: 15]
    themsJob(job + [
        parameters: (command ? [branch: params.BRANCH] : [:]) + (params.ACTION == 'up' ? [until: params.UNTIL] : [:]),
    ] + settings)
}
