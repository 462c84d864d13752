/** Back up the database unless the latest backup is under 12 hours old. See backup.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'backup', minutes: 360, parameters: ['if-older': params.NOW ? 0 : 12, yes: true]] + settings)
}
