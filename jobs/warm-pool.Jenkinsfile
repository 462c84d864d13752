// The job "Refill warm pool". See warm-pool.yaml for its schedule.
@Library('thems-jobs') _

warmPool()
