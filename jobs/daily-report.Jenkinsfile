// The job "Daily report". See daily-report.yaml for its schedule and parameters.
@Library('thems-jobs') _

dailyReport()
