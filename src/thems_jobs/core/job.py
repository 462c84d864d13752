"""A job as the runner sees it: observe, plan, perform, with its clients already bound."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.core.facts import Facts
from thems_jobs.core.outcome import ScreenshotPair
from thems_jobs.core.plan import Plan, Step
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError


@dataclass(frozen=True)
class RefreshScope:
    """What to observe again: only the VMs that steps just touched, and those that are being waited for.

    `record` is the platform's record if a step has just written it. `full` observes everything; the facts passed with
    it are only moments old, no other run has held the lease since, and their record is current. `last` marks the final
    observation for the report, which skips the slow measurements that only gates need. `unmodified` are those of the
    touched VMs that were only checked, or given another weight: what is installed on them is still known.
    """

    touched: frozenset[str] = frozenset()
    waits: tuple[Step, ...] = ()
    record: Record | None = None
    full: bool = False
    last: bool = False
    unmodified: frozenset[str] = frozenset()


@dataclass(frozen=True)
class StepResult:
    """The result of one step: an error, or what was learned about its VM (see `Machine.updated`).

    `record` is the platform's record if the step wrote it. `message` and `screenshots` are shown even on success.
    `warnings` are repeated at the end of the run, which is then "done with warnings".
    """

    error: ThemsError | None = None
    learned: Mapping[str, Any] = field(default_factory=dict)
    record: Record | None = None
    message: str = ""
    screenshots: tuple[ScreenshotPair, ...] = ()
    warnings: tuple[str, ...] = ()
    is_untried: bool = False  # `error` kept the step from starting, so it is shown as aborted, not as failed
    period: tuple[float, float] | None = None  # its own start and end, if the steps of its batch took turns


@dataclass(frozen=True)
class Job:
    """One job on one platform.

    `observe` takes the previous facts (None at first: observe everything) and the scope to refresh.
    `perform` takes a batch of steps and returns each result by step key; it raises only for bugs.
    `cancel` makes long-running steps end soon.
    `check_shop` returns what customers cannot do ("cannot buy: REASON"), "" if they can buy, None if no shop is open.
    `progress` receives, by target, what a long step is doing now. The runner takes each text out and shows it.
    A job that `is_read_only` never waits for the lock: its closed gates are its result.
    """

    name: str
    platform: Platform
    observe: Callable[[Facts | None, RefreshScope], Facts]
    plan: Callable[[Facts], Plan]
    perform: Callable[[Sequence[Step], Facts], Mapping[str, StepResult]]
    change_record: Callable[[Callable[[Record], Record]], Record]
    cancel: Callable[[], None]
    check_shop: Callable[[Facts], str | None] = lambda _facts: None
    is_read_only: bool = False
    progress: dict[str, str] = field(default_factory=dict)
