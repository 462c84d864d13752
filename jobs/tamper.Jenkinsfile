// The job "Tamper check". See tamper.yaml for its parameters.
@Library('thems-jobs') _

tamper()
