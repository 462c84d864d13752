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
    """What to look at again: only machines that were just touched, and those that are being waited for.

    `record` is the platform's record if a step has just written it. `anew` means look at everything. Any facts passed
    with it are only a moment old: nobody else has had the lease since, and their record is current. `last` means
    that it is for the report: no gate needs what takes time to measure.
    """

    touched: frozenset[str] = frozenset()
    waits: tuple[Step, ...] = ()
    record: Record | None = None
    full: bool = False
    last: bool = False


@dataclass(frozen=True)
class StepResult:
    """The result of one step: an error, or what was learned about its machine (see `Machine.learning`).

    `record` is the platform's record if the step wrote it; `told` is what people should know even if all went well, and
    `shown` what they may want to see.
    """

    error: ThemsError | None = None
    learned: Mapping[str, Any] = field(default_factory=dict)
    record: Record | None = None
    message: str = ""
    screenshots: tuple[ScreenshotPair, ...] = ()


@dataclass(frozen=True)
class Job:
    """One job on one platform.

    `observe` takes the previous facts (None at first: look at everything) and what to look at.
    `perform` takes a batch of steps and returns the result of each, by key; it raises only for bugs.
    `cancel` soon ends whatever takes long.
    """

    name: str
    platform: Platform
    observe: Callable[[Facts | None, RefreshScope], Facts]
    plan: Callable[[Facts], Plan]
    perform: Callable[[Sequence[Step], Facts], Mapping[str, StepResult]]
    change_record: Callable[[Callable[[Record], Record]], Record]
    cancel: Callable[[], None]
