"""Which errors are a new release's fault."""

from thems_jobs.ops.shop.error_watch import find_new_errors

STOPS = "PHP Fatal error: Uncaught Error: Call to undefined function hat()"


def test_what_ended_pages_before_or_only_once_is_not_the_new_release() -> None:
    assert find_new_errors({"web-1": {STOPS: [100]}, "web-2": {STOPS: [101]}}, since=100.5) == [STOPS]
    assert not find_new_errors({"web-1": {STOPS: [100]}, "web-2": {}}, since=100)
    assert not find_new_errors({"web-1": {STOPS: [100, 105]}, "web-2": {STOPS: [50]}}, since=100)
    assert not find_new_errors({"web-1": {"PHP Warning: hat": [100, 101, 102]}}, since=100)
