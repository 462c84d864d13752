/** Build VM templates, after approval. See templateBuild.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'template build', approval: true, dryRun: params.DRY_RUN, parameters: [
        tiers: params.TIERS?.tokenize(' ,'), force: params.FORCE ?: false,
    ]] + settings)
}
