// The job "Event calendar". See event-calendar.yaml for its schedule.
@Library('thems-jobs') _

eventCalendar()
