// The job "Galera health". See galera-health.yaml for its schedule.
@Library('thems-jobs') _

galeraHealth()
