/** Replace one VM without losing capacity, after approval. See redeployMachine.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'provision', approval: true, dryRun: params.DRY_RUN, parameters: [
        replace: [params.MACHINE], 'exclude-node': params.EXCLUDE_NODE, form: [replace: 'MACHINE'],
    ]] + settings)
}
