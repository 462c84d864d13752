/** Trust changed SSH host keys, after approval. See acceptHostKeys.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'accept-host-keys', approval: true, dryRun: params.DRY_RUN, minutes: 30, parameters: [
        names: params.MACHINES?.tokenize(' ,'),
    ]] + settings)
}
