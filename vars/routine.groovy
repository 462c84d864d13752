/** Run the frequent checks and jobs of the next ten minutes. See routine.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'routine', minutes: 200, parameters: [
        calendar: env.THEMS_CALENDAR ?: 'events.yaml', yes: true,
    ]] + settings)
}
