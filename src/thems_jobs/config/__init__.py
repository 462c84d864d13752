"""Loading and validation of the platform file, site manifest, event calendar, secrets and certificates."""
