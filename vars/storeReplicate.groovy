/** Replicate object storage offsite. See storeReplicate.txt. */
void call(Map settings = [:]) {
    Map repair = ['max-delete': params.MAX_DELETE ?: 0, 'from-replica': params.FROM_REPLICA, 'dry-run': params.DRY_RUN,
                  form: ['max-delete': 'MAX_DELETE']]
    boolean isRepair = params.MAX_DELETE || params.FROM_REPLICA || params.DRY_RUN
    themsJob([command: 'store-replicate',
              parameters: isRepair ? repair : [incremental: true, 'loop-minutes': 5]] + settings)
}
