"""The error type of the lab."""


class LabError(Exception):
    """An error shown in the terminal: what failed, where, and what to do next."""
