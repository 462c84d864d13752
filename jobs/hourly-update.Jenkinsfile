// The job "WordPress auto-update". See hourly-update.yaml for its schedule.
@Library('thems-jobs') _

hourlyUpdate()
