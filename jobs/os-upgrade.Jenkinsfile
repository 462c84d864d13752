// The job "OS upgrade". See os-upgrade.yaml for its schedule.
@Library('thems-jobs') _

osUpgrade()
