// The job "Refill warm pool". See warm-pool.yaml.
@Library('thems-jobs') _

warmPool()
