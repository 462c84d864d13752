"""Interactive output of a run: the plan, the approval prompt and progress."""

import os
import select
import signal
import sys
from collections.abc import Mapping
from contextlib import suppress
from typing import NoReturn

from rich.console import Console, RenderableType

from thems_jobs.clock import SystemClock
from thems_jobs.core.facts import Facts
from thems_jobs.core.jenkins.definitions import SyncPlan
from thems_jobs.core.outcome import ExitCode, Outcome, StepRun
from thems_jobs.core.plan import Plan
from thems_jobs.core.runs import forecast
from thems_jobs.output import terminal
from thems_jobs.output.partial_report import PartialReport
from thems_jobs.output.progress import LineProgress, LiveProgress
from thems_jobs.run.invocation import Invocation


class Screen:
    """The display of one run, on a terminal or in a log."""

    def __init__(self, invocation: Invocation, clock: SystemClock, console: Console, platform: str) -> None:
        self._invocation, self._clock, self._console, self._platform = invocation, clock, console, platform
        self._progress: LiveProgress | LineProgress | None = None
        self._report: PartialReport | None = None
        self.unapproved = ""  # digest of the plan that was not approved

    def approve(self, plan: Plan, facts: Facts) -> bool:
        """Show the plan and return whether it is approved."""
        measured = facts.seconds
        return self._confirm(plan, terminal.render_plan(plan, measured, plan.refusals), measured, "machine")

    def show(self, plan: Plan, measured: Mapping[str, float]) -> None:
        """Show the current plan, which differs from the approved one."""
        self._console.print(terminal.render_plan(plan, measured, plan.refusals))

    def approve_jobs(self, sync: SyncPlan) -> bool:
        """Show a jobs-sync plan and return whether it is approved."""
        return self._confirm(sync.plan, terminal.render_jobs(sync.plan, sync.differences), {}, "job")

    def _confirm(self, plan: Plan, view: RenderableType, measured: Mapping[str, float], about: str) -> bool:
        self.close()  # another run may have invalidated an earlier plan
        self._console.print(view)
        approved = self._invocation.yes or bool(self._invocation.expect_plan) or self._prompt_approval()
        if self._clock.is_stopping() or not approved:
            self.unapproved = plan.digest
            return False
        if self._console.is_terminal:
            self._progress = LiveProgress(
                self._console, len(plan.steps), forecast.estimate_plan(plan, measured).seconds
            )
        else:
            self._progress = LineProgress(self._print_line)
        self._progress.__enter__()
        if self._invocation.report_dir:
            self._report = PartialReport(self._begun(plan, measured, about), self._invocation.report_dir, self._clock)
        return True

    def _begun(self, plan: Plan, measured: Mapping[str, float], about: str) -> Outcome:
        """Return the initial outcome for a plan that is about to run."""
        invocation, now = self._invocation, self._clock.now()
        return Outcome(
            command=invocation.command, platform=self._platform, started_by=invocation.started_by, started_at=now,
            ended_at=now, exit=ExitCode.HALTED, message="", next=invocation.command, plan=plan, measured=measured,
            warnings=plan.warnings, about=about, reason=invocation.reason,
            approved_by=invocation.approved_by, running=True,
        )  # fmt: skip

    def _prompt_approval(self) -> bool:
        """Prompt for approval. Return False without a terminal, or on SIGINT or SIGTERM."""
        if self._clock.is_stopping() or not (sys.stdin.isatty() and self._console.is_terminal):
            return False

        def leave(_number: int, _frame: object) -> NoReturn:
            self._clock.stop()
            raise EOFError

        before = {number: signal.signal(number, leave) for number in (signal.SIGTERM, signal.SIGINT)}
        try:
            self._console.print("\nApply this plan? Type yes: ", end="")
            _wait_for_line()
            return input().strip().lower() in ("yes", "y")
        except EOFError:
            self._console.print()
            return False
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def _print_line(self, line: str) -> None:
        with suppress(OSError):  # a closed output pipe must not abort the run
            self._console.out(line, highlight=False)

    def on_step(self, run: StepRun) -> None:
        """Show a started or finished step."""
        if self._report:
            self._report.on_step(run)
        if self._progress:
            self._progress.on_step(run)

    def close(self) -> None:
        """Restore the terminal and stop the interim reports. The caller writes the final report."""
        if self._report:
            self._report.close()
        if self._progress:
            self._progress.__exit__(None, None, None)
        self._progress = None


def _wait_for_line() -> None:
    """Wait for a line of input or a signal. input() alone misses a signal that arrives just before it blocks."""
    woken, wake = os.pipe()
    os.set_blocking(wake, False)
    earlier = signal.set_wakeup_fd(wake)
    try:
        select.select([sys.stdin, woken], [], [])
    finally:
        signal.set_wakeup_fd(earlier)
        os.close(woken)
        os.close(wake)
