// The job "Provision". See provision.yaml for its parameters.
@Library('thems-jobs') _

provision()
