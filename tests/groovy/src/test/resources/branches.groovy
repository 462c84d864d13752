/** Run the branches of `parallel` sequentially. */
void call(List bodies) {
    for (int index = 0; index < bodies.size(); index++) {
        Closure body = bodies[index]
        body()
    }
}
