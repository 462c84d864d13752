/** Turn the shop's maintenance mode on or off. See maintenance.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'maintenance', minutes: 15, parameters: [state: params.STATE]] + settings)
}
