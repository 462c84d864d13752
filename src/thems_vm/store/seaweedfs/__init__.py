"""thems-store for SeaweedFS."""
