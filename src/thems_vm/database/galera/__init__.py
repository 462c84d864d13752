"""thems-galera."""
