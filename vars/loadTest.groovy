/** Measure how many shoppers a server handles, after approval. See loadTest.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'load-test', approval: true, dryRun: params.DRY_RUN, parameters: [
        scenario: params.SCENARIO, 'max-p95': params.MAX_P95, 'max-errors': params.MAX_ERRORS,
        form: [scenario: 'SCENARIO', 'max-p95': 'MAX_P95', 'max-errors': 'MAX_ERRORS'],
    ]] + settings)
}
