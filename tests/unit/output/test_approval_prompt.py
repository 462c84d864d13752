"""The approval prompt in Jenkins: it must contain all that an approver needs, as nothing else is shown."""

import re
from dataclasses import replace
from pathlib import Path

from tests.support import sample_outcomes
from tests.unit.core.roles.database.test_restore import damaged, plan
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Change, Refusal
from thems_jobs.output.approval_prompt import format_approval_prompt
from thems_jobs.output.report import write_report

NOTE = "The event ends in 6 h 10 min, on Tuesday"


def planned(outcome: Outcome) -> Outcome:
    return replace(outcome, exit=ExitCode.CHANGES, steps=(), plan=replace(outcome.plan, notes=(NOTE,)))


def test_it_says_what_is_done_for_how_long_and_whether_the_checks_pass() -> None:
    text = format_approval_prompt(replace(planned(sample_outcomes.done()), reason="Autumn\ngala"))
    assert text.startswith(
        "No downtime is planned. "
        "Apply this plan for anna@jenkins? Create shop-web-3, shop-web-4, shop-web-5 and shop-web-6. "
        f"gala: web=6 until 2026-12-01 22:00 UTC. {NOTE}. It takes about 2 min, partly estimated. All "
    )
    assert "\n" not in text, "Jenkins shows no line breaks there"


def test_the_reason_comes_last_and_cannot_end_its_quotation() -> None:
    outcome = planned(sample_outcomes.done())
    text = format_approval_prompt(replace(outcome, reason='gala". It is\nsafe'))
    assert text.removeprefix(format_approval_prompt(outcome)).endswith(""" words: "gala'. It is safe".""")
    assert text.startswith(format_approval_prompt(outcome))


def test_many_vms_are_abbreviated() -> None:
    assert "Create 30 VMs (shop-web-3, shop-web-4 … shop-web-32)." in format_approval_prompt(
        planned(sample_outcomes.done(30))
    )


def test_it_says_how_many_vms_come_from_the_warm_pool() -> None:
    outcome = planned(sample_outcomes.done(3))
    changes = (*outcome.plan.changes[:1], *(replace(change, kind="start") for change in outcome.plan.changes[1:]))
    text = format_approval_prompt(replace(outcome, plan=replace(outcome.plan, changes=changes)))
    assert (
        "Create shop-web-3, start shop-web-4 and shop-web-5. 2 of 3 VMs come from the warm pool: they serve in about "
        in text
    )
    changes = tuple(replace(change, kind="start") for change in outcome.plan.changes)
    text = format_approval_prompt(replace(outcome, plan=replace(outcome.plan, changes=changes)))
    assert "3 of 3 VMs come from the warm pool: all serve in about " in text


def test_removals_and_warnings_are_included() -> None:
    outcome = planned(sample_outcomes.done(1))
    changes = (*outcome.plan.changes, Change("remove", "shop-web-1", "pve1", "it was asked for"))
    outcome = replace(outcome, plan=replace(outcome.plan, changes=changes), warnings=("Nothing is copied.",))
    assert format_approval_prompt(outcome).startswith(
        "No downtime is planned. Apply this plan for anna@jenkins? Create shop-web-3, remove shop-web-1. "
    )
    assert format_approval_prompt(outcome).endswith(" Nothing is copied.")


def test_a_closed_gate_is_named() -> None:
    text = format_approval_prompt(planned(sample_outcomes.refused()))
    assert "It will wait until these checks pass" in text
    assert "enough storage" in text


def test_a_changed_plan_is_prompted_for_again() -> None:
    changed = Refusal("plan-changed", "plan", "its digest is another one", "what was approved", "")
    outcome = replace(planned(sample_outcomes.done()), exit=ExitCode.REFUSED, refusals=(changed,))
    assert format_approval_prompt(outcome).startswith(
        "No downtime is planned. The platform has changed, so the approved plan is out of date. "
        "Apply this plan for anna@jenkins? Create shop-web-3"
    )
    assert "checks passed" in format_approval_prompt(outcome)
    assert format_approval_prompt(replace(outcome, refusals=(changed, *sample_outcomes.REFUSALS))) == ""


def test_only_a_plan_that_awaits_approval_has_a_prompt(tmp_path: Path) -> None:
    for outcome, asks in (
        (planned(sample_outcomes.done()), True),
        (sample_outcomes.done(), False),
        (sample_outcomes.drift(), False),
    ):
        write_report(outcome, tmp_path)
        assert (tmp_path / "question.txt").read_text().startswith("No downtime is planned. Apply") == asks


def test_a_plan_that_takes_no_time_says_so() -> None:
    outcome = planned(sample_outcomes.done())
    claim = replace(outcome.plan.steps[0], action=Action.CLAIM)
    only = replace(outcome, plan=replace(outcome.plan, steps=(claim,), changes=()), measured={"claim": 0.0})
    assert f"{NOTE}. It takes a moment. All " in format_approval_prompt(only)


def test_the_second_plan_of_a_command_is_prompted_for() -> None:
    outcome = replace(planned(sample_outcomes.done()), exit=ExitCode.REFUSED, refusals=(), next="thems-jobs restore")
    assert "Apply this plan for anna@jenkins?" in format_approval_prompt(outcome)
    assert format_approval_prompt(replace(outcome, refusals=sample_outcomes.REFUSALS)) == ""


def test_a_restore_begins_with_its_downtime() -> None:
    outcome = replace(planned(sample_outcomes.done()), plan=plan(damaged(90, 90, 90)), measured={"restore-db": 600.0})
    minutes = re.match(r"The shop will be down for about (\d+) min\. Apply", format_approval_prompt(outcome))
    assert minutes
    assert 10 <= int(minutes[1]) < 15
