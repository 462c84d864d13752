"""What people write, read and checked: the platform file, the shop's list, the calendar, certificates."""
