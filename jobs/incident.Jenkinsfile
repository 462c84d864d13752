// The job "Security incident". See incident.yaml for its parameters.
@Library('thems-jobs') _

incident()
