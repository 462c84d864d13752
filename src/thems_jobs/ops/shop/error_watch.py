"""Monitoring of the web servers' PHP error logs after a release is activated.

A visitor can cause a log entry, and often choose its text. So an entry only raises a suspicion. The synthetic check,
whose requests no visitor chooses, has to confirm it.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from thems_jobs.clients.haproxy_stats import Errors
from thems_jobs.clock import Clock
from thems_jobs.core.job import StepResult
from thems_jobs.core.shop.deploy import ERROR_WATCH_S
from thems_jobs.errors import StepFailed

FATAL = ("PHP Fatal error", "PHP Parse error")
BASELINE_S = 3600.0  # errors also seen in this period before the release are not attributed to it
POLL_S = 5.0
# What thems-shop-check says of a page that PHP did not finish. Overload, which visitors can cause, reads differently.
CRASHED = re.compile(r"returns 500|is blank or cut off|returns an unexpected page")


@dataclass(frozen=True)
class Suspicion:
    """A new fatal `error` in a changed component, and the synthetic check's `failure` that confirms it. "": none."""

    error: str = ""
    failure: str = ""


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
    clock: Clock, fetch_suspects: Callable[[], list[str]], check_shop: Callable[[], str],
    must_end: Callable[[], bool], switches: Switches,
) -> Suspicion | None:  # fmt: skip
    """Watch until ERROR_WATCH_S after the last of the `switches`, or until `check_shop` confirms a suspect error.

    `check_shop` returns the synthetic check's problem, or "". It must fail twice in a row, because a failover can cost
    one request. Return None if the watch ends early, on a stop request or because `must_end` returns True.
    """
    began_at, error = clock.now(), ""
    while True:
        read_at = clock.now()
        error = error or next(iter(fetch_suspects()), "")
        if error and CRASHED.search(check_shop()) and CRASHED.search(failure := check_shop()):
            return Suspicion(error, failure)
        if read_at > switches.get_watch_end(began_at):
            return Suspicion(error)
        if clock.is_stopping() or must_end():
            return None
        clock.wait([], POLL_S)


def judge_suspicion(found: Suspicion, subject: str, fixes: Collection[str], is_forced: bool) -> StepResult:
    """Return the result of a watch. Only an error with the reference `release-failed` calls for a rollback.

    `fixes` describes the known vulnerabilities that a rollback would bring back.
    """
    if not found.error:
        return StepResult()
    logged = f"PHP logs {found.error!r}"
    exposed = f"A rollback brings back a known vulnerability: {'; '.join(fixes)}. " if fixes else ""
    remedy = f"{exposed}To roll back: thems-jobs wordpress-rollback"
    if not found.failure:
        kept = (
            "The new release stays live: the synthetic check does not confirm it, and a visitor can cause log entries"
        )
        return StepResult(warnings=(f"{logged}. {kept}. {remedy} (see: thems-jobs explain release-suspect)",))
    detail = f"customers {found.failure}, and {logged}."
    if fixes or is_forced:
        return StepResult(StepFailed(subject, detail, f"The new release stays live. {remedy}", "release-suspect"))
    remedy = "Rolling back to the previous release. Fix the cause."
    return StepResult(StepFailed(subject, detail, remedy, "release-failed"))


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
