"""thems-alerts."""
