// The job "Recover Galera". See galera-recover.yaml for its parameters.
@Library('thems-jobs') _

galeraRecover()
