/** Roll back to the previous WordPress release, after approval. See wordpressRollback.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'wordpress-rollback', approval: true, dryRun: params.DRY_RUN, parameters: [:]] + settings)
}
