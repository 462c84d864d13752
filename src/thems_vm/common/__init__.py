"""What several programs share. A change here rebuilds the templates of all tiers that use it."""
