// The job "Return to baseline". See return-to-baseline.yaml for its schedule.
@Library('thems-jobs') _

returnToBaseline()
