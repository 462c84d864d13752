// The job "Galera health". See galera-health.yaml.
@Library('thems-jobs') _

galeraHealth()
