/** Test and deploy WordPress updates without approval. See hourlyUpdate.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'wordpress-update', parameters: [scheduled: true, yes: true]] + settings)
}
