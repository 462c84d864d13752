"""Programs of the database nodes and their proxies."""
