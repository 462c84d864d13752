/** Run a rolling OS upgrade with a canary in each tier. See osUpgrade.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'os-upgrade', minutes: 600, parameters: [
        scheduled: true, until: '6:00', calendar: env.THEMS_CALENDAR ?: 'events.yaml', yes: true,
    ]] + settings)
}
