"""Reads what PHP notes on web machines while visitors get a new release."""

from collections.abc import Callable, Mapping

from thems_jobs.clients.haproxy_stats import Errors, fetch_errors
from thems_jobs.core.shop.deploy import ERROR_WATCH_S
from thems_jobs.ops.clients import Clients

FATAL = ("PHP Fatal error", "PHP Parse error")
BASELINE_S = 3600.0  # an error from so long before the release is not its fault
POLL_S = 5.0  # between two looks


def watch_fatal_errors(
    clients: Clients, machines: Mapping[str, str], since: float, is_new: Callable[[str], bool],
    must_end: Callable[[], bool],
) -> str | None:  # fmt: skip
    """Given machines' addresses and when visitors got the release, return the error that stops its pages, or "".

    `is_new` tells whether an error is about something that has changed. Return None if the watch `must_end` early.
    """
    until = clients.clock.now() + ERROR_WATCH_S
    while True:
        noted = fetch_errors(clients.ssh, machines, since - BASELINE_S)
        if found := next(filter(is_new, find_new_errors(noted, since)), ""):
            return found
        if clients.clock.now() > until:
            return ""
        if clients.clock.is_stopping() or must_end():
            return None
        clients.clock.wait([], POLL_S)


def find_new_errors(noted: Mapping[str, Errors], since: float) -> list[str]:
    """Given what each machine has noted, return what has ended pages more than once since then, and never before."""
    seconds = dict[str, list[int]]()
    for errors in noted.values():
        for error, moments in errors.items():
            seconds.setdefault(error, []).extend(moments)
    return [
        error for error, moments in seconds.items()
        if error.startswith(FATAL) and len(moments) > 1 and min(moments) >= int(since)
    ]  # fmt: skip
