"""Which PHP errors are attributed to a new release, and how long it is watched."""

import random
from contextlib import suppress

from tests.simulation.clock import VirtualClock
from thems_jobs.ops.shop.error_watch import Switches, find_new_errors

STOPS = "PHP Fatal error: Uncaught Error: Call to undefined function hat()"


def test_only_new_and_repeated_fatal_errors_count() -> None:
    assert find_new_errors({"web-1": {STOPS: [100]}, "web-2": {STOPS: [101]}}, since=100.5) == [STOPS]
    assert not find_new_errors({"web-1": {STOPS: [100]}, "web-2": {}}, since=100)
    assert not find_new_errors({"web-1": {STOPS: [100, 105]}, "web-2": {STOPS: [50]}}, since=100)
    assert not find_new_errors({"web-1": {"PHP Warning: hat": [100, 101, 102]}}, since=100)


def test_the_watch_lasts_until_30_s_after_the_last_switch_even_if_that_fails() -> None:
    clock = VirtualClock(random.Random(0), start=1000)
    switches = Switches(clock)
    assert switches.get_watch_end(1000) == 1030
    with suppress(OSError), switches.track(["web-1"]):
        with switches.track(["web-2"]):
            clock.wait([], 40)
        clock.wait([], 50)
        assert switches.get_watch_end(1000) == float("inf")
        raise OSError
    assert switches.get_watch_end(1000) == 1120
