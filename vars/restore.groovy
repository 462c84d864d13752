/** Restore the database to a backup or a point in time, after approval. See restore.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'restore', approval: true, dryRun: params.DRY_RUN, minutes: 600, parameters: [
        name: params.BACKUP, to: params.TO, before: params.BEFORE, form: [to: 'TO', before: 'BEFORE'],
    ]] + settings)
}
