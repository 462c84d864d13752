/** Replicate object storage offsite. See storeReplicate.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'store-replicate', parameters: [incremental: true, 'loop-minutes': 5]] + settings)
}
