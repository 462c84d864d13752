// The job "Maintenance mode". See maintenance.yaml for its parameters.
@Library('thems-jobs') _

maintenance()
