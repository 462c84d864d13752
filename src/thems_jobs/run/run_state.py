"""The in-memory state of one run: its running and finished steps. Losing it is harmless."""

import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from typing import TypeVar

from thems_jobs.clock import Clock, call_interruptibly
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.outcome import StepRun
from thems_jobs.core.plan import Action, Plan, Step, estimate_step_s, get_timeout_reference
from thems_jobs.core.record import Approval, Lease
from thems_jobs.core.runs.retry import can_retry_step
from thems_jobs.errors import StepFailed, ThemsError, VmLocked
from thems_jobs.run.lease import HeldLease

T = TypeVar("T")
ATTEMPTS = 5  # for a step that can be retried; see core/runs/retry.py
BACKOFF_S = 1.0  # before the second attempt, then doubled
LOCK_POLL_S = 10.0  # between attempts of a step that a Proxmox lock blocks


@dataclass(frozen=True)
class Options:
    """The options of a run. `approve` is called with the plan before anything is changed.

    If `any_plan` is set and another run has outdated that plan, it is called again with the new plan.
    """

    command: str  # as typed, for display and for re-running
    started_by: str
    approve: Callable[[Plan, Facts], bool]
    token: str  # identifies this run in the lease
    is_run_dead: Callable[[str], bool] = lambda _token: False  # True only if the token's run has certainly died
    approved_by: str = ""  # set if the approver is not the user who started the run
    expect_plan: str = ""
    any_plan: bool = False  # any plan is approved, not just the one shown
    within: Approval | None = None  # of a larger plan that this run is part of; it stays in the record afterwards
    scheduled: bool = False  # a scheduled run never queues, and yields to manual runs
    could_buy: bool = False  # customers could buy before an earlier part of the same command

    @property
    def approver(self) -> str:
        """The user who approved the plan."""
        return self.approved_by or self.started_by


@dataclass
class Run:
    """One run: its job and its progress."""

    job: Job
    clock: Clock
    options: Options
    on_step: Callable[[StepRun], None]
    measured: Mapping[str, float] = field(default_factory=dict)
    calls: dict["Future[dict[str, StepResult]]", tuple[Step, ...]] = field(default_factory=dict)
    runs: dict[str, StepRun] = field(default_factory=dict)
    ended: list[StepRun] = field(default_factory=list)
    attempts: dict[str, int] = field(default_factory=dict)  # failures by step key since the last success
    successes: Counter[tuple[str, str]] = field(default_factory=Counter)  # by step key and note
    not_before: dict[str, float] = field(default_factory=dict)
    failed: dict[str, ThemsError] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)  # of the steps that have ended
    closed_since: float = 0.0
    yielding_to: Lease | None = None  # the run that this one yields to
    plan: Plan = field(default_factory=Plan)  # the plan that was shown and approved
    before: Facts | None = None
    facts: Facts | None = None  # the latest

    def __post_init__(self) -> None:
        self.could_buy = self.options.could_buy
        self.payment_problem = ""  # of the last synthetic check
        self.lease = HeldLease(
            self.job.change_record, self.clock, self.options.token, self.options.started_by,
            self.job.platform.timeouts.lease_s, self.options.is_run_dead, self.job.name, self.options.scheduled,
        )  # fmt: skip

    @property
    def has_begun(self) -> bool:
        """True if anything has been changed, or is being changed."""
        return bool(self.calls) or any(run.action != Action.AWAIT_TURN for run in self.ended)

    def call_interruptibly(self, query: Callable[[], T]) -> T:
        """Call `query`, which may hang, and return its result. Keep renewing the lease meanwhile.

        Raise Stopped on a stop request, or LeaseLost if the lease is lost, before it returns.
        """
        return call_interruptibly(self.clock, query, self.renew_lease)

    def renew_lease(self) -> None:
        """Renew the lease if necessary. Raise LeaseLost if it is lost."""
        self.lease.keep_alive()
        if self.lease.lost:
            raise self.lease.lost

    def begin(self, step: Step) -> None:
        if step.key in self.runs:  # it has waited for a Proxmox lock
            return
        seconds, assumed = estimate_step_s(step, self.measured)
        attempt = self.attempts.get(step.key, 0) + 1
        run = StepRun(
            step.key, step.action, step.target, step.node, seconds, assumed, self.clock.now(),
            detail=f"attempt {attempt}" if attempt > 1 else step.wait.reason if step.wait else "",
        )  # fmt: skip
        self.runs[step.key] = run
        self.on_step(run)

    def end(self, step: Step, done: StepResult, outcome: str = "") -> None:
        """Record the end of a step. An error is retried with backoff if that is safe, or else final for this run."""
        run, now, error = self.runs.pop(step.key, None), self.clock.now(), done.error
        if error:
            attempts = self.attempts[step.key] = self.attempts.get(step.key, 0) + 1
            if can_retry_step(step.action, error) and attempts < ATTEMPTS:
                self.not_before[step.key] = now + BACKOFF_S * math.pow(2, attempts - 1)
            else:
                self.failed[step.key] = error
        elif not outcome:
            self.attempts.pop(step.key, None)
            self.successes[step.key, step.note] += 1
            times = self.successes[step.key, step.note]
            self.not_before[step.key] = now + (BACKOFF_S * math.pow(2, times - 2) if times > 1 else 0)
        if run:
            outcome = outcome or ("failed" if error else "ok")
            detail = str(error) if error else run.detail
            started_at, ended_at = done.period or (run.started_at, now)
            run = replace(run, started_at=started_at, ended_at=ended_at, outcome=outcome, detail=detail)
            self.ended.append(replace(run, message=done.message, screenshots=done.screenshots))
            self.on_step(self.ended[-1])

    def _await_unlock(self, step: Step, done: StepResult) -> bool:
        """Keep a step open while a lock that its plan does not know blocks it, such as a template's during a backup.

        Return False if no such lock blocks it, or if `timeouts.proxmox_backup_s` has passed.
        """
        run, now = self.runs.get(step.key), self.clock.now()
        if run is None or not isinstance(done.error, VmLocked) or "locked" in done.learned:
            return False
        if now - run.started_at > self.job.platform.timeouts.proxmox_backup_s:
            self.attempts[step.key] = ATTEMPTS
            return False
        self.not_before[step.key] = now + LOCK_POLL_S
        if run.detail != (detail := f"waiting for {done.error.subject}: {done.error.detail}"):
            self.runs[step.key] = replace(run, detail=detail)
            self.on_step(self.runs[step.key])
        return True

    def show_progress(self) -> None:
        """Show what the running steps have reported since the last call."""
        for run in self.runs.values():
            if text := self.job.progress.pop(run.target, ""):
                self.on_step(replace(run, detail=text))

    def collect_finished(self) -> list[tuple[Step, StepResult]]:
        """Record the steps that have ended since the last call, and return them with their results."""
        results = []
        for call in [call for call in self.calls if call.done()]:
            for step in self.calls.pop(call):
                done = call.result().get(step.key) or StepResult()
                if not self._await_unlock(step, done):
                    is_cancelled = done.error is not None and self.clock.is_stopping()
                    self.end(step, done, "aborted" if done.is_untried or is_cancelled else "")
                self.warnings += [warning for warning in done.warnings if warning not in self.warnings]
                results.append((step, done))
        return results

    def start_waits(self, waits: Sequence[Step]) -> None:
        """Start the waits that are new, and fail those that have timed out.

        A wait that is interrupted by a more urgent step, such as a backup of the VM, starts its timeout again.
        """
        keys = {step.key for step in waits}
        self.runs = {key: run for key, run in self.runs.items() if key in keys or not run.action.startswith("await-")}
        for step in waits:
            if step.key not in self.runs:
                self.begin(step)
            elif step.wait and step.action is Action.AWAIT_SOAK and step.wait.reason != self.runs[step.key].detail:
                self.runs[step.key] = replace(self.runs[step.key], detail=step.wait.reason)
                self.on_step(self.runs[step.key])
            waited_s = self.clock.now() - self.runs[step.key].started_at
            if step.wait and waited_s > step.wait.deadline_s:
                waited = StepFailed(
                    step.target, f"timed out after {step.wait.deadline_s or round(waited_s):g} s: {step.wait.reason}.",
                    "It was left as it is; check it, then run the same command again.",
                    get_timeout_reference(step.action),
                )  # fmt: skip
                self.end(step, StepResult(waited))

    def end_waits(self, plan: Plan, outcome: str = "") -> None:
        """End the waits that are no longer in the plan."""
        remaining = {step.key for step in plan.steps}
        in_flight = {step.key for steps in self.calls.values() for step in steps}
        for key, run in list(self.runs.items()):
            if key not in remaining and key not in in_flight:
                self.end(Step(run.action, run.target), StepResult(), outcome)
