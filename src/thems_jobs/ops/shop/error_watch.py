"""Monitoring of the web servers' PHP error logs after a release is activated."""

from collections.abc import Callable, Mapping

from thems_jobs.clients.haproxy_stats import Errors, fetch_errors
from thems_jobs.core.shop.deploy import ERROR_WATCH_S
from thems_jobs.ops.clients import Clients

FATAL = ("PHP Fatal error", "PHP Parse error")
BASELINE_S = 3600.0  # errors also seen in this period before the release are not attributed to it
POLL_S = 5.0


def watch_fatal_errors(
    clients: Clients, machines: Mapping[str, str], since: float, is_new: Callable[[str], bool],
    must_end: Callable[[], bool],
) -> str | None:  # fmt: skip
    """Watch for new fatal errors after the activation at `since` (Unix time). Return the first one, or "".

    `machines` maps names to IP addresses. `is_new` tells whether an error involves a changed component. Return None if
    the watch ends early, on a stop request or because `must_end` returns True.
    """
    until = clients.clock.now() + ERROR_WATCH_S
    while True:
        logged = fetch_errors(clients.ssh, machines, since - BASELINE_S)
        if found := next(filter(is_new, find_new_errors(logged, since)), ""):
            return found
        if clients.clock.now() > until:
            return ""
        if clients.clock.is_stopping() or must_end():
            return None
        clients.clock.wait([], POLL_S)


def find_new_errors(logged: Mapping[str, Errors], since: float) -> list[str]:
    """Return the fatal errors that occurred more than once since `since` (Unix time), and never before."""
    seconds = dict[str, list[int]]()
    for errors in logged.values():
        for error, moments in errors.items():
            seconds.setdefault(error, []).extend(moments)
    return [
        error for error, moments in seconds.items()
        if error.startswith(FATAL) and len(moments) > 1 and min(moments) >= int(since)
    ]  # fmt: skip
