"""An operator's daily tasks. They take no run lock, because they must work while a run is in progress."""
