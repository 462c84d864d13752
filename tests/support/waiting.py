"""The only waiting helper of the tests."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
SHORTEST_PAUSE_S, LONGEST_PAUSE_S = 0.1, 2.0


def eventually(check: Callable[[], T], message: str, within_s: float) -> T:
    """Poll `check` and return its first true result. Raise AssertionError with the message on timeout.

    It pauses as long as the check took. A check that starts programs would otherwise keep a core busy.
    """
    deadline = time.monotonic() + within_s
    while True:
        began = time.monotonic()
        try:
            result = check()
            last: object = result
            if result:
                return result
        except (AssertionError, OSError) as error:
            last = error
        if time.monotonic() > deadline:
            raise AssertionError(f"{message} (not within {within_s:g} s; last: {last!r})")
        time.sleep(min(max(SHORTEST_PAUSE_S, time.monotonic() - began), LONGEST_PAUSE_S))
