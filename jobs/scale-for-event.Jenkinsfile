// The job "Scale for event". See scale-for-event.yaml for its parameters.
@Library('thems-jobs') _

scaleForEvent()
