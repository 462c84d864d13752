// The job "WordPress update". See wordpress-update.yaml for its parameters.
@Library('thems-jobs') _

wordpressUpdate()
