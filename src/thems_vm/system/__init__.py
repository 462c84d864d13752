"""Programs of every VM."""
