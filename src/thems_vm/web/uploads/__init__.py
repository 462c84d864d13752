"""thems-uploads."""
