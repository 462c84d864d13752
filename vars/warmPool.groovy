/** Refill the pool of standby VMs. See warmPool.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'warm-pool', parameters: [
        scheduled: true, calendar: env.THEMS_CALENDAR ?: 'events.yaml', yes: true,
    ]] + settings)
}
