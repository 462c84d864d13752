"""Programs of the monitor, and its watchdog on the load balancers."""
