/** Test and deploy WordPress updates, after approval. See wordpressUpdate.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'wordpress-update', approval: true, dryRun: params.DRY_RUN, parameters: [
        // The job has LOOKS_RIGHT, the parameter's old name, until the next `jobs-sync apply`.
        'accept-visual-changes': params.ACCEPT_VISUAL_CHANGES ?: params.LOOKS_RIGHT ?: false,
    ]] + settings)
}
