// The job "Event calendar". See event-calendar.yaml.
@Library('thems-jobs') _

eventCalendar()
