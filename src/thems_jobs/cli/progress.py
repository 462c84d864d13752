"""Progress lines for work that reports more often than anyone can read."""

import sys
import time

TERMINAL_S, LOG_S = 2.0, 10.0


class ThrottledProgress:
    """Prints a line to stderr every two seconds, or every ten into a log. The first two seconds are silent."""

    def __init__(self) -> None:
        self._due_at = time.monotonic() + TERMINAL_S

    def __call__(self, text: str) -> None:
        """Print `text` if a line is due."""
        from thems_jobs.core.humanize import strip_control_chars

        if time.monotonic() >= self._due_at:
            print(strip_control_chars(text), file=sys.stderr, flush=True)
            self._due_at = time.monotonic() + (TERMINAL_S if sys.stderr.isatty() else LOG_S)
