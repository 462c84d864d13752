"""The report of a run in progress, as Jenkins' page shows it."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.support import sample_outcomes
from tests.support.waiting import eventually
from thems_jobs.clock import SystemClock
from thems_jobs.core.outcome import StepRun
from thems_jobs.core.plan import Action
from thems_jobs.output import partial_report


def test_a_waiting_run_names_the_lock_holder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(partial_report, "PAUSE_S", 0.02)
    clock, message = SystemClock(), tmp_path / "message.txt"
    report = partial_report.PartialReport(replace(sample_outcomes.lost(), steps=()), tmp_path, clock)

    def says(words: str) -> None:
        eventually(lambda: message.exists() and message.read_text().startswith(words), f"it says: {words}", 20)

    says("Waits for the run lock, or a lock on the record VM. Nothing has been changed")
    why = "scale since 2026-12-01 19:02 UTC"
    turn = StepRun("await-turn anna", Action.AWAIT_TURN, "anna", "", 1, False, clock.now(), detail=why)
    report.on_step(turn)
    says(f"Waits for anna ({why}). Nothing has been changed yet")
    report.on_step(replace(turn, ended_at=clock.now(), outcome="ok"))
    report.on_step(replace(sample_outcomes.lost().steps[0], outcome="ok"))
    says("Not finished at ")
    report.close()
    clock.close()
