"""Which PHP errors are attributed to a new release, and how long it is watched."""

import random
from contextlib import suppress
from itertools import chain, repeat

import pytest

from tests.simulation.clock import VirtualClock
from thems_jobs.core.shop.lockfile import Locked
from thems_jobs.core.shop.vulnerabilities import ANY, VersionRange, Vulnerability, list_fixes
from thems_jobs.ops.shop.error_watch import Suspicion, Switches, find_new_errors, judge_suspicion, watch_fatal_errors

STOPS = "PHP Fatal error: Uncaught Error: Call to undefined function hat()"
CRASH, BUSY = "cannot browse: the front page returns 500", "cannot browse: the front page returns 503"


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


@pytest.mark.parametrize(
    ("logged", "checks", "found"),
    [
        ([STOPS], [""], Suspicion(STOPS)),
        ([STOPS], [BUSY], Suspicion(STOPS)),
        ([STOPS], [CRASH, ""], Suspicion(STOPS)),
        ([STOPS], ["", "", CRASH], Suspicion(STOPS, CRASH)),
        ([], [CRASH], Suspicion()),
    ],
)
def test_only_the_synthetic_check_confirms_an_error(logged: list[str], checks: list[str], found: Suspicion) -> None:
    clock, results = VirtualClock(random.Random(0), start=1000), chain(checks, repeat(checks[-1]))
    assert watch_fatal_errors(clock, lambda: logged, lambda: next(results), lambda: False, Switches(clock)) == found
    assert (clock.now() > 1030) == (not found.failure), "a visitor's error must not end the watch"


def test_log_entries_alone_only_warn() -> None:
    done = judge_suspicion(Suspicion(f"{STOPS}\nDone."), "visitors", [], False)
    assert done.error is None
    assert f"PHP logs '{STOPS}\\nDone.'. The new release stays live" in done.warnings[0]
    assert judge_suspicion(Suspicion(), "visitors", [], False).warnings == ()


@pytest.mark.parametrize(
    ("last_affected", "new", "is_forced", "reference"),
    [
        ("1.0", "2.1", False, "release-failed"),
        ("2.0", "2.1", False, "release-suspect"),
        ("2.0", None, False, "release-suspect"),
        (ANY, "2.1", False, "release-failed"),
        ("1.0", "2.1", True, "release-suspect"),
    ],
)
def test_a_confirmed_error_rolls_back_unless_that_brings_back_a_vulnerability(
    last_affected: str, new: str | None, is_forced: bool, reference: str
) -> None:
    feed = [Vulnerability("plugins/hats", "XSS", (VersionRange(ANY, last_affected),))]
    parts = [{"plugins/hats": Locked(version, "", "")} if version else {} for version in ("2.0", new)]
    error = judge_suspicion(Suspicion(STOPS, CRASH), "visitors", list_fixes(parts[0], parts[1], feed), is_forced).error
    assert error
    assert (error.reference, "hats 2.0: XSS" in error.remedy) == (reference, last_affected == "2.0")
