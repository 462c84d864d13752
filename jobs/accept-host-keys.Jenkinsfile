// The job "Accept host keys". See accept-host-keys.yaml for its parameters.
@Library('thems-jobs') _

acceptHostKeys()
