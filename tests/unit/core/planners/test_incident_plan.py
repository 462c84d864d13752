"""The order of an incident response, and what it leaves to a person."""

from itertools import pairwise

from tests.support.ports_reference import make_full_platform
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.incident import (
    END_AGAIN,
    END_SESSIONS,
    EVIDENCE,
    ROTATE,
    extend_plan,
    list_remaining_work,
)
from thems_jobs.core.tamper.baseline import Change

PLATFORM, CLONE = make_full_platform(), Step(Action.CLONE, "shop-web-3")


def test_evidence_comes_first_and_secrets_after_the_replacement() -> None:
    steps = extend_plan(PLATFORM, "share", True, Plan((CLONE,))).steps
    assert [step.key for step in steps] == [step.key for step in (EVIDENCE, END_SESSIONS, CLONE, ROTATE, END_AGAIN)]
    assert all(earlier.key in later.after for earlier, later in pairwise(steps))


def test_the_plan_warns_of_salts_that_stay() -> None:
    assert extend_plan(PLATFORM, "share", True, Plan((CLONE,)), ["salts stay"]).warnings == ("salts stay",)


def test_a_new_shop_key_is_not_mistaken_for_new_secret_constants() -> None:
    said = ["None is rotated" in str(list_remaining_work(PLATFORM, (), has_rotated)) for has_rotated in (True, False)]
    assert said == [True, False]


def test_a_build_rotates_nothing_and_says_so() -> None:
    assert ROTATE.key not in {step.key for step in extend_plan(PLATFORM, "share", False, Plan((CLONE,))).steps}
    assert "where their files are" in str(list_remaining_work(PLATFORM, (), has_rotated=False))


def test_a_refused_replacement_does_not_hold_back_the_containment() -> None:
    refused = Plan((CLONE,), (Refusal("node-capacity", "pve1", "no memory", "some", "Free it."),))
    plan = extend_plan(PLATFORM, "share", True, refused)
    assert ([step.key for step in plan.steps], plan.refusals) == ([EVIDENCE.key, END_SESSIONS.key], ())
    assert "no memory" in plan.warnings[0]


def test_the_recovery_point_precedes_the_first_change() -> None:
    changes = [Change(f"webhook {at}", ("a",), True, at + 0.9, at + 150) for at in (7300, 3610)]
    assert ":00:10+" in list_remaining_work(PLATFORM, changes, has_rotated=True)[-1]
    assert all(f"  {one.id}: " in str(list_remaining_work(PLATFORM, changes, has_rotated=True)) for one in changes)
    assert "recovery point is unknown" in list_remaining_work(PLATFORM, (), has_rotated=True)[-1]
