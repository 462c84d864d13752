"""The side effects of `init`."""
