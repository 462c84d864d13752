/** Scale out for an event, after approval. See scaleForEvent.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'scale', approval: true, dryRun: params.DRY_RUN, parameters: [
        tier: [web: params.WEB, db: params.DB], shoppers: params.SHOPPERS, until: params.UNTIL, event: params.EVENT,
        reason: params.REASON,
        form: [shoppers: 'SHOPPERS', 'tier web': 'WEB', 'tier db': 'DB', until: 'UNTIL', event: 'EVENT',
               reason: 'REASON', extend: 'EVENT', end: 'EVENT'],
    ]] + settings)
}
