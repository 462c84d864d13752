// The job "Build templates". See template-build.yaml for its parameters.
@Library('thems-jobs') _

templateBuild()
