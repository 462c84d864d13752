/** Scale back in after events have ended. See returnToBaseline.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'scale', parameters: [expire: true, yes: true]] + settings)
}
