/** Contain a break-in, after approval. See incident.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'incident', approval: true, dryRun: params.DRY_RUN, parameters: [:]] + settings)
}
