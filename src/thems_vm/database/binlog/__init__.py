"""thems-binlog."""
