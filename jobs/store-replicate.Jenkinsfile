// The job "Replicate object storage". See store-replicate.yaml.
@Library('thems-jobs') _

storeReplicate()
