/** Run a read-only command, and publish its output. See diagnose.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'diagnose', minutes: 15, parameters: [
        name: params.COMMAND, argument: params.ARGUMENT, machine: params.MACHINE, since: params.SINCE,
    ]] + settings)
}
