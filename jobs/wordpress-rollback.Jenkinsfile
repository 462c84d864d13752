// The job "WordPress rollback". See wordpress-rollback.yaml for its parameters.
@Library('thems-jobs') _

wordpressRollback()
