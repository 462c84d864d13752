/** Create, repair or replace VMs, after approval. See provision.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'provision', approval: true, dryRun: params.DRY_RUN, parameters: [
        tiers: params.TIERS?.tokenize(' ,'), 'exclude-node': params.EXCLUDE_NODE,
    ]] + settings)
}
