"""Which PHP errors are attributed to a new release."""

from thems_jobs.ops.shop.error_watch import find_new_errors

STOPS = "PHP Fatal error: Uncaught Error: Call to undefined function hat()"


def test_only_new_and_repeated_fatal_errors_count() -> None:
    assert find_new_errors({"web-1": {STOPS: [100]}, "web-2": {STOPS: [101]}}, since=100.5) == [STOPS]
    assert not find_new_errors({"web-1": {STOPS: [100]}, "web-2": {}}, since=100)
    assert not find_new_errors({"web-1": {STOPS: [100, 105]}, "web-2": {STOPS: [50]}}, since=100)
    assert not find_new_errors({"web-1": {"PHP Warning: hat": [100, 101, 102]}}, since=100)
