/** Restore the database from a backup, after approval. See restore.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'restore', approval: true, dryRun: params.DRY_RUN, minutes: 600, parameters: [
        name: params.BACKUP,
    ]] + settings)
}
