"""thems-packages."""
