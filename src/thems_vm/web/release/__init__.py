"""thems-release."""
