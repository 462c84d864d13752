// The job "Staging site". See staging.yaml for its parameters.
@Library('thems-jobs') _

staging()
