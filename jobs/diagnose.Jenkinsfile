// The job "Diagnose". See diagnose.yaml for its parameters.
@Library('thems-jobs') _

diagnose()
