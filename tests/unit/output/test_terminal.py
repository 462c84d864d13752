"""Terminal output: it fits 80 columns, respects NO_COLOR, and neutralizes control characters and markup."""

import io
import time
from collections.abc import Callable
from dataclasses import replace

import pytest
from rich.console import Console

from tests.support import sample_outcomes
from tests.support.waiting import eventually
from thems_jobs.core import humanize
from thems_jobs.core.checks import Check, report_next_step, report_unknown
from thems_jobs.core.facts import Counters
from thems_jobs.core.outcome import Outcome
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners.gate_registry import list_gate_states
from thems_jobs.output import terminal
from thems_jobs.output.progress import TEXT_WIDTH, LineProgress, LiveProgress


def printed(view: object, width: int = 80, terminal: bool = False) -> str:
    console = Console(file=io.StringIO(), width=width, force_terminal=terminal, highlight=False)
    console.print(view, crop=False)
    return console.file.getvalue()  # type: ignore[attr-defined, no-any-return]


@pytest.mark.parametrize(
    "make", [sample_outcomes.done, sample_outcomes.refused, sample_outcomes.halted, lambda: sample_outcomes.done(40)]
)
def test_everything_fits_80_columns_but_commands_to_be_copied(make: Callable[[], Outcome]) -> None:
    outcome = make()
    text = printed(terminal.render_plan(outcome.plan, outcome.measured, outcome.refusals))
    text += printed(terminal.render_outcome(outcome))
    for line in text.splitlines():
        assert len(line) <= 80 or line.strip() == sample_outcomes.COMMAND, line
    if outcome.next:
        assert f"\n  {sample_outcomes.COMMAND}\n" in text


def test_a_plan_says_what_where_why_how_long_and_its_digest() -> None:
    outcome = sample_outcomes.done()
    text = printed(terminal.render_plan(outcome.plan, outcome.measured))
    for change in outcome.plan.changes:
        row = next(line for line in text.splitlines() if line.startswith(change.machine))
        for part in (change.kind, change.node, change.why, "1 min 01 s estimated"):
            assert part in row
    assert "gala: web=6 until 2026-12-01 22:00 UTC" in text
    assert text.strip().splitlines()[-1] == f"43 steps, 1 min 16 s in all, partly estimated. Plan {outcome.plan.digest}"


def test_what_was_measured_is_not_called_estimated() -> None:
    plan = sample_outcomes.scale_plan()
    measured = {step.action: 2.0 for step in plan.steps}
    assert "estimated" not in printed(terminal.render_plan(plan, measured))


def test_every_gate_has_a_tick_or_a_cross_and_every_refusal_its_remedy() -> None:
    outcome = sample_outcomes.refused()
    text = printed(terminal.render_plan(outcome.plan, outcome.measured, outcome.refusals))
    assert "✗ enough storage" in text
    assert "✗ exactly one load balancer holds the VIP" in text
    assert "✓ the template exists" in text
    folded = " ".join(text.split())
    for refusal in outcome.refusals:
        for part in (refusal.subject, refusal.measured, refusal.required, refusal.remedy):
            assert " ".join(part.split()) in folded


def test_a_gate_is_shown_as_open_only_if_the_plan_checks_it() -> None:
    asked = {gate.reference for gate in list_gate_states(sample_outcomes.scale_plan(), ()) if gate.checked}
    assert {"no-quorum", "storage-full", "vip-holder", "template-missing"} <= asked
    assert not {"below-minimum", "image-missing"} & asked
    assert not any(gate.checked for gate in list_gate_states(Plan(), ()))


def test_the_line_that_matters_is_the_last() -> None:
    for outcome in (sample_outcomes.done(), sample_outcomes.refused(), sample_outcomes.halted()):
        last = printed(terminal.render_outcome(outcome), width=200).strip().splitlines()[-1]
        assert last.startswith(humanize.strip_control_chars(outcome.message))


@pytest.mark.parametrize(
    ("reference", "failed", "said"),
    [
        ("canary-failed", 0, "100 requests served meanwhile, 0 failed."),
        ("failover-failed", 0, "100 requests served meanwhile; an unknown number failed in the outage."),
        ("shop-down", 3, "97 requests served meanwhile; at least 3 failed in the outage."),
    ],
)
def test_an_outage_is_not_reported_as_free_of_failures(reference: str, failed: int, said: str) -> None:
    refusal = replace(sample_outcomes.REFUSALS[0], reference=reference)
    outcome = replace(sample_outcomes.halted(), refusals=(refusal,), served=Counters(100, failed))
    assert said in printed(terminal.render_outcome(outcome))


def test_untrusted_text_controls_neither_the_terminal_nor_the_markup() -> None:
    bad = "\x1b[2J\x07 [bold]x[/bold] [/nonsense]"
    refusal = replace(sample_outcomes.REFUSALS[0], subject=bad, measured=bad, required=bad, remedy=bad)
    outcome = replace(sample_outcomes.refused(), refusals=(refusal,), message=bad, next=bad, warnings=(bad,))
    text = printed(terminal.render_outcome(outcome), terminal=False)
    assert "\x1b" not in text
    assert "\x07" not in text
    assert "[bold]x[/bold]" in text
    assert "\x1b" not in printed(terminal.render_validation_errors(bad, [bad], bad))


def test_no_color_is_respected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NO_COLOR", "1")
    text = printed(terminal.render_outcome(sample_outcomes.refused()), terminal=True)
    assert "\x1b[1;33m" not in text
    monkeypatch.delenv("NO_COLOR")
    assert "\x1b[1;33m" in printed(terminal.render_outcome(sample_outcomes.refused()), terminal=True)


def test_doctor_says_what_is_wrong_and_what_to_do() -> None:
    checks = [Check("quorum", True, "quorate", "a quorate cluster"),
              Check("pool shop", False, "not there", "it exists", "pveum pool add shop")]  # fmt: skip
    text = printed(terminal.render_checks(checks))
    assert "✓ quorum" in text
    assert "✗ pool shop" in text
    assert "to do: pveum pool add shop" in text
    assert text.strip().splitlines()[-1] == "1 of 2 checks failed."


def test_the_last_line_of_doctor_names_the_next_step_only_if_nothing_is_in_the_way() -> None:
    step, warning = report_next_step("VMs", "None exists.", "VMs"), Check("HA", False, "Off.", "HA", needed=False)
    unknown = report_unknown("record", "It does not respond.", "a record", "Wait.")
    for checks, last in (
        ([step], "All required checks passed. Next step: thems-jobs up"),
        ([step, warning], "All required checks passed, with 1 warning. Next step: thems-jobs up"),
        ([step, unknown], "1 check could not be made."),
    ):
        assert printed(terminal.render_checks(checks)).strip().splitlines()[-1] == last


def test_a_log_has_one_line_for_each_step_that_ended() -> None:
    lines: list[str] = []
    progress = LineProgress(lines.append)
    runs = sample_outcomes.halted().steps
    for run in runs:
        progress.on_step(replace(run, ended_at=None, outcome="running"))
        progress.on_step(run)
    assert len(lines) == len(runs)
    assert lines[0] == "00:53:23 gala claim ok, 1.2 s (expected 1.0 s)"
    failed = next(line for line in lines if " failed" in line)
    assert failed.startswith("00:54:02 shop-web-5 await-boot failed, 10 s (expected 9.0 s): <script>")
    assert "\x1b" not in failed
    progress.on_step(replace(runs[0], message="writes were interrupted for at most 0.4 s"))
    assert lines[-1].endswith(" ok, 1.2 s (expected 1.0 s): writes were interrupted for at most 0.4 s")


def test_a_log_names_a_long_step_while_it_runs() -> None:
    lines: list[str] = []
    done, long = sample_outcomes.halted().steps[:2]
    with LineProgress(lines.append, reminder_s=0.01) as progress:
        progress.on_step(done)
        progress.on_step(replace(long, ended_at=None, outcome="running"))
        eventually(lambda: len(lines) > 1, "a reminder", 30)
    assert f" still running: {long.target} {long.action} (" in lines[1]
    assert done.action not in lines[1]


def test_live_progress_has_one_line_per_vm_and_fits_the_screen() -> None:
    runs = sample_outcomes.done(40).steps
    for height, room in ((60, 41), (12, 9)):
        console = Console(file=io.StringIO(), width=80, height=height, force_terminal=True, color_system=None)
        board = LiveProgress(console, len(runs), 76)
        for run in runs[:-8]:
            board.on_step(run)
        under_way = replace(runs[-8], started_at=time.time() - 7, ended_at=None, outcome="running", expected_s=14)
        board.on_step(under_way)
        console.print(board)
        lines = console.file.getvalue().splitlines()  # type: ignore[attr-defined]
        assert len(lines) <= room + 1
        assert all(len(line) <= 80 for line in lines)
        row = next(line for line in lines if line.startswith(under_way.target))
        assert under_way.action.about.doing in row
        assert row.count("━") == 16
        assert lines[-1].startswith(f"{len(runs) - 8} of {len(runs)} steps")


def test_live_progress_says_what_a_long_step_is_doing() -> None:
    run = replace(sample_outcomes.done(1).steps[0], action=Action.TEST_RELEASE, ended_at=None, outcome="running")
    board = LiveProgress(Console(file=io.StringIO()), 1, 76)
    board.on_step(replace(run, started_at=time.time(), detail="restoring the latest backup"))
    assert f"{run.action.about.doing}: restoring the latest backup" in printed(board, 80)


def test_every_action_s_progress_text_fits_its_column() -> None:
    assert all(0 < len(action.about.doing) < TEXT_WIDTH for action in Action)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0, "0.0 s"), (9.94, "9.9 s"), (9.96, "10 s"), (59.6, "1 min 00 s"), (125, "2 min 05 s"), (3599.7, "1 h 00 min"),
     (3725, "1 h 02 min")],
)  # fmt: skip
def test_durations_read_well_at_every_size(seconds: float, text: str) -> None:
    assert humanize.format_seconds(seconds) == text


def test_a_vm_with_two_changes_has_its_time_only_once() -> None:
    plan = sample_outcomes.scale_plan()
    twice = replace(plan, changes=(plan.changes[0], replace(plan.changes[0], kind="remove")))
    rows = [row for row in printed(terminal.render_plan(twice, {}), 200).splitlines() if row.startswith("shop-web")]
    assert ["estimated" in row for row in rows] == [True, False]
