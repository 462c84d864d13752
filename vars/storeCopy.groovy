/** Deprecated name of storeReplicate. */
void call(Map settings = [:]) {
    echo('Warning: the step storeCopy is deprecated; use storeReplicate.')
    storeReplicate(settings)
}
