"""One run of a job: the reconcile loop, the lease, the run queue and the result."""
