// The job "Backup". See backup.yaml for its schedule.
@Library('thems-jobs') _

backup()
