/** Test and deploy WordPress updates, after approval. See wordpressUpdate.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'wordpress-update', approval: true, dryRun: params.DRY_RUN, minutes: 600, parameters: [
        'accept-visual-changes': params.ACCEPT_VISUAL_CHANGES ?: false, force: params.FORCE ?: false,
    ]] + settings)
}
