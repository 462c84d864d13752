/** Empty the page and media caches. See purge.txt. */
void call(Map settings = [:]) {
    themsJob([command: 'purge', minutes: 30, parameters: [all: true]] + settings)
}
