// The job "Verify backup". See restore-test.yaml for its schedule.
@Library('thems-jobs') _

restoreTest()
