/** List the shop's suspicious changes, or accept some. See tamper.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'tamper', minutes: 10, parameters: [accept: params.ACCEPT?.tokenize(' ,')]] + settings)
}
