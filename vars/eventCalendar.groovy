/** Scale out for the events in the calendar, and back in after them. See eventCalendar.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'scale', parameters: [
        calendar: env.THEMS_CALENDAR ?: 'events.yaml', yes: true,
    ]] + settings)
}
