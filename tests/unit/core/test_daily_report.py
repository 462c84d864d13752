"""Events in the logs: when their capacity was claimed and released."""

from dataclasses import replace

from tests.support import sample_outcomes
from thems_jobs.core.daily_report import TimeRange, build_event_entries, find_event_range, parse_logged_run
from thems_jobs.core.humanize import format_iso
from thems_jobs.core.outcome import StepRun
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.record import AUTOSCALER


def test_a_run_logs_which_events_were_claimed_and_which_are_over() -> None:
    def run(action: Action, event: str) -> StepRun:
        return StepRun(f"{action} {event}", action, event, "", 1, False, 0, 1, "ok")

    steps = [
        Step(Action.CLAIM, "gala", note="web=6 until 2026-12-24 23:00 UTC"),
        Step(Action.CLAIM, "sale", note="ended, was web=4 until 2026-12-25 23:00 UTC by anna"),
        Step(Action.DROP_CLAIM, "fair"),
    ]
    outcome = sample_outcomes.done()
    plan = replace(outcome.plan, steps=tuple(steps))
    done = tuple(replace(run(step.action, step.target), key=step.key) for step in steps)
    lines = build_event_entries(replace(outcome, plan=plan, steps=done))
    assert [(line["event"], line["phase"]) for line in lines] == [
        ("gala", "claimed"),
        ("sale", "over"),
        ("fair", "over"),
    ]
    assert not build_event_entries(
        replace(outcome, plan=plan, steps=tuple(replace(step, outcome="failed") for step in done))
    )


def test_the_report_of_a_traffic_spike_includes_the_overload_before_the_servers_were_added() -> None:
    step, outcome = Step(Action.CLAIM, "spike", note="web=6 until 2026-12-24 23:00 UTC"), sample_outcomes.done()
    claimed = StepRun(step.key, step.action, step.target, "", 1, False, 1032, 1033, "ok")
    outcome = replace(outcome, plan=replace(outcome.plan, steps=(step,)), steps=(claimed,), started_at=1030)
    for by, began_at in (("anna", 1020), (AUTOSCALER, 960)):
        lines = build_event_entries(replace(outcome, started_by=by, ended_at=1040))
        assert find_event_range(lines, 2000) == TimeRange(began_at, 2000)


def test_an_event_lasts_from_its_first_claim_to_its_end() -> None:
    """Its name may be reused, its claim may change, and the claim may be dropped long after it ended."""

    def line(minute: int, phase: str) -> dict[str, str]:
        return {"_time": f"2026-12-24T12:{minute:02d}:00Z", "phase": phase}

    noon = 1798113600.0
    first = [line(0, "claimed"), line(5, "claimed"), line(20, "over"), line(30, "over")]
    assert find_event_range(first, noon + 3600) == TimeRange(noon, noon + 1200)
    assert find_event_range([*first, line(40, "claimed")], noon + 3600) == TimeRange(noon + 2400, noon + 3600)
    assert find_event_range(first, noon + 600) == TimeRange(noon, noon + 600)
    assert find_event_range([line(1, "over")], noon + 3600) is None


def test_a_run_logged_under_an_old_command_name_is_reported_under_the_new_one() -> None:
    entry = {"_time": format_iso(0), "_msg": "Halted.", "command": "thems-jobs make-ready --yes", "outcome": "halted"}
    assert parse_logged_run(entry).command == "warm-pool"
