/** Test and deploy WordPress updates without approval. See hourlyUpdate.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'wordpress-update', minutes: 600, parameters: [scheduled: true, yes: true]] + settings)
}
