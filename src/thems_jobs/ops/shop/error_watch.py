"""Monitoring of the web servers' PHP error logs after a release is activated."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from thems_jobs.clients.haproxy_stats import Errors, fetch_errors
from thems_jobs.clock import Clock
from thems_jobs.core.shop.deploy import ERROR_WATCH_S
from thems_jobs.ops.clients import Clients

FATAL = ("PHP Fatal error", "PHP Parse error")
BASELINE_S = 3600.0  # errors also seen in this period before the release are not attributed to it
POLL_S = 5.0


@dataclass
class Switches:
    """The activations of this run. They run in other threads than the watch, and a failed one must not block it."""

    clock: Clock
    ended_at: dict[str, float] = field(default_factory=dict)  # Unix time by web server; infinite while it switches

    @contextmanager
    def track(self, names: list[str]) -> Iterator[None]:
        """Count these web servers as switching until the block ends."""
        self.ended_at.update(dict.fromkeys(names, float("inf")))
        try:
            yield
        finally:
            self.ended_at.update(dict.fromkeys(names, self.clock.now()))

    def get_watch_end(self, began_at: float) -> float:
        """Return the Unix time until which a watch that began at `began_at` must last, as far as is known now."""
        return max([began_at, *self.ended_at.values()]) + ERROR_WATCH_S


def watch_fatal_errors(
    clients: Clients, machines: Mapping[str, str], since: float, is_new: Callable[[str], bool],
    must_end: Callable[[], bool], switches: Switches,
) -> str | None:  # fmt: skip
    """Watch for new fatal errors after the activation at `since` (Unix time). Return the first one, or "".

    The watch lasts until ERROR_WATCH_S after the last of the `switches`. `machines` maps names to IP addresses.
    `is_new` tells whether an error involves a changed component. Return None if the watch ends early, on a stop
    request or because `must_end` returns True.
    """
    began_at = clients.clock.now()
    while True:
        read_at = clients.clock.now()
        logged = fetch_errors(clients.ssh, machines, since - BASELINE_S)
        if found := next(filter(is_new, find_new_errors(logged, since)), ""):
            return found
        if read_at > switches.get_watch_end(began_at):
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
