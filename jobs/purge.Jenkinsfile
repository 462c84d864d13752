// The job "Purge caches". See purge.yaml.
@Library('thems-jobs') _

purge()
