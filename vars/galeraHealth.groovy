/** Check the Galera cluster. See galeraHealth.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'galera-health', minutes: 5, parameters: [:]] + settings)
}
