// The job "Load test". See load-test.yaml for its parameters.
@Library('thems-jobs') _

loadTest()
