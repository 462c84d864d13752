/** Deprecated name of warmPool. */
void call(Map settings = [:]) {
    echo('Warning: the step makeReady is deprecated; use warmPool.')
    warmPool(settings)
}
