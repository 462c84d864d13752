"""Programs of the object storage nodes."""
