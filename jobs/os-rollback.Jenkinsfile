// The job "OS rollback". See os-rollback.yaml for its parameters.
@Library('thems-jobs') _

osRollback()
