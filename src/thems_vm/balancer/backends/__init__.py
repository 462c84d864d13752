"""thems-balancer."""
