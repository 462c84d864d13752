/** Verify the latest backup, unless it is already verified. See restoreTest.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'restore-test', minutes: 600, parameters: [scheduled: true, yes: true]] + settings)
}
