"""Programs of the web servers."""
