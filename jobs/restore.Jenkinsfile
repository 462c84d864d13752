// The job "Restore database". See restore.yaml for its parameters.
@Library('thems-jobs') _

restore()
