"""Interim reports of a run in progress. If the run is killed, the last one shows its progress and how to resume."""

import threading
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from thems_jobs.clock import SystemClock
from thems_jobs.core import humanize
from thems_jobs.core.outcome import Outcome, StepRun
from thems_jobs.core.plan import Action
from thems_jobs.output import report

PAUSE_S = 5.0  # between reports
WAITING_PREFIX = "Waits for"  # vars/themsJob.groovy shows messages with this prefix on the build page


class PartialReport:
    """A background thread that writes interim reports, so that a hung file system does not delay the run."""

    def __init__(self, outcome: Outcome, folder: Path, clock: SystemClock) -> None:
        """Start the thread and write the first report. `outcome` is the state at the start of the run."""
        self._outcome, self._folder, self._clock = outcome, folder, clock
        self._steps: dict[tuple[str, float], StepRun] = {}
        self._changed, self._closed = threading.Event(), threading.Event()
        self._changed.set()
        threading.Thread(target=self._write, name="unfinished report", daemon=True).start()

    def on_step(self, run: StepRun) -> None:
        """Include a started or finished step in the next report."""
        self._steps[run.key, run.started_at] = run
        self._changed.set()

    def close(self) -> None:
        """Stop writing. The finished run writes the final report."""
        self._closed.set()
        self._changed.set()

    def _write(self) -> None:
        while self._changed.wait() and not self._closed.is_set():
            self._changed.clear()
            with suppress(OSError):  # a lasting error is reported when the final report is written
                report.write_report(self._now(), self._folder, self._closed.is_set)
            self._closed.wait(PAUSE_S)

    def _now(self) -> Outcome:
        """Return the outcome to report if the run dies now."""
        now, steps = self._clock.now(), tuple(self._steps.values())
        turn = next((step for step in steps if step.action == Action.AWAIT_TURN and step.outcome == "running"), None)
        if turn or not steps:
            blocker = f"{turn.target} ({turn.detail})" if turn else "the run lock, or a lock on the record VM"
            message = f"{WAITING_PREFIX} {blocker}. Nothing has been changed yet; if it has stopped, run it again."
            return replace(self._outcome, ended_at=now, message=message, steps=steps)
        done = len({step.key for step in steps if step.outcome == "ok" and step.action != Action.AWAIT_TURN})
        total = humanize.format_count(max(len(self._outcome.plan.steps), done), "step")  # a rollback adds steps
        message = (
            f"Not finished at {humanize.format_utc(now)}: {done} of {total} done. "
            "If it has stopped, run it again to resume."
        )
        return replace(self._outcome, ended_at=now, message=message, steps=steps)
