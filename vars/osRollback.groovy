/** Roll back the last OS upgrade, after approval. See osRollback.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'os-rollback', approval: true, dryRun: params.DRY_RUN, parameters: [
        tiers: params.TIERS?.tokenize(' ,'),
    ]] + settings)
}
