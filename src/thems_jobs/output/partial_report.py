"""The report of a run in progress. If the run is lost, it says what had been started, and what to do."""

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
WAITING_PREFIX = "Waits for"  # vars/themsJob.groovy shows a message that begins like this on the build's page


class PartialReport:
    """Writes a report now and then, in a thread of its own, so that a folder that hangs does not delay the run."""

    def __init__(self, outcome: Outcome, folder: Path, clock: SystemClock) -> None:
        """Given what is known at the start of the run, write the first report soon."""
        self._outcome, self._folder, self._clock = outcome, folder, clock
        self._steps: dict[tuple[str, float], StepRun] = {}
        self._news, self._over = threading.Event(), threading.Event()
        self._news.set()
        threading.Thread(target=self._write, name="unfinished report", daemon=True).start()

    def on_step(self, run: StepRun) -> None:
        """Given a step that began or ended, include it in the next report."""
        self._steps[run.key, run.started_at] = run
        self._news.set()

    def close(self) -> None:
        """Stop writing: the run has ended, and writes its own report."""
        self._over.set()
        self._news.set()

    def _write(self) -> None:
        while self._news.wait() and not self._over.is_set():
            self._news.clear()
            with suppress(OSError):  # if this matters, writing the final report fails too, and says so
                report.write_report(self._now(), self._folder, self._over.is_set)
            self._over.wait(PAUSE_S)

    def _now(self) -> Outcome:
        """Return the outcome to report in case nothing more is heard of the run."""
        now, steps = self._clock.now(), tuple(self._steps.values())
        turn = next((step for step in steps if step.action == Action.AWAIT_TURN and step.outcome == "running"), None)
        if turn or not steps:
            whom = f"{turn.target} ({turn.detail})" if turn else "its turn"
            message = f"{WAITING_PREFIX} {whom}. Nothing has been changed yet; if it has stopped, run it again."
            return replace(self._outcome, ended_at=now, message=message, steps=steps)
        done = len({step.key for step in steps if step.outcome == "ok" and step.action != Action.AWAIT_TURN})
        message = (
            f"Not finished at {humanize.format_utc(now)}: {done} of {humanize.format_count(len(self._outcome.plan.steps), 'step')} "
            "done. If it has stopped, run it again: it carries on from there."
        )
        return replace(self._outcome, ended_at=now, message=message, steps=steps)
