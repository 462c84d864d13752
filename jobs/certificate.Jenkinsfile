// The job "Renew certificates". See certificate.yaml for its schedule.
@Library('thems-jobs') _

certificate()
