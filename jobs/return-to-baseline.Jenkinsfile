// The job "Return to baseline". See return-to-baseline.yaml.
@Library('thems-jobs') _

returnToBaseline()
