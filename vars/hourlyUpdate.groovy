/** Test and deploy WordPress updates without approval. See hourlyUpdate.txt. */
void call(Map settings = [:]) {
    // Long enough to bisect with a large database, and too short to shut out all three starts of the backup.
    themsJob([command: 'wordpress-update', minutes: 300, parameters: [scheduled: true, yes: true]] + settings)
}
