/** Bootstrap Galera after a full outage, after approval. See galeraRecover.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'galera-recover', approval: true, dryRun: params.DRY_RUN, parameters: [
        bootstrap: params.BOOTSTRAP, form: [bootstrap: 'BOOTSTRAP'],
    ]] + settings)
}
