// The job "Replicate object storage". See store-replicate.yaml for its schedule.
@Library('thems-jobs') _

storeReplicate()
