/** Run a step with a body as Jenkins does: enter it, allow serialization at any inner step, and always leave it. */
Object call(String name, Object argument, Closure body) {
    enter(name, argument)
    try {
        return body()
    } catch (Throwable error) {
        if (name != 'catchError') { throw error }
        swallow(argument, error)
        return null
    } finally {
        leave(name, argument)
    }
}
