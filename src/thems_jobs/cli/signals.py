"""What SIGTERM and SIGINT do while a job runs."""

import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from thems_jobs.cli.errors import ABORTED

if TYPE_CHECKING:
    from thems_jobs.clock import SystemClock


@contextmanager
def handle_signals(handler: Callable[[int, object], None]) -> Iterator[None]:
    """Install `handler` for SIGTERM and SIGINT while the context is active."""
    before = {number: signal.signal(number, handler) for number in (signal.SIGTERM, signal.SIGINT)}
    try:
        yield
    finally:
        for number, earlier in before.items():
            signal.signal(number, earlier)


@contextmanager
def stop_gracefully(clock: "SystemClock") -> Iterator[None]:
    """Make a signal stop the clock, so that the run ends cleanly. A second Ctrl-C exits at once."""

    def stop(number: int, _frame: object) -> None:
        if clock.is_stopping() and number == signal.SIGINT:
            sys.exit(ABORTED)
        clock.stop()

    with handle_signals(stop):
        yield
