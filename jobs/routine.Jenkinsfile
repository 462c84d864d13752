// The job "Routine". See routine.yaml for its schedule.
@Library('thems-jobs') _

routine()
