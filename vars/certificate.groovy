/** Renew the TLS certificates that are due. See certificate.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'certificate', minutes: 120, parameters: [scheduled: true, yes: true]] + settings)
}
