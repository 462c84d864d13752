// The job "Replace VM". See redeploy-machine.yaml for its parameters.
@Library('thems-jobs') _

redeployMachine()
