"""The restore test: one spare machine is made, proves the newest backup, and goes; the cluster never sees it."""

import random
from dataclasses import replace

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_database_tier import PLATFORM, facts_with_databases, follow, members, saved
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan
from thems_jobs.core.planners import restore_test
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.runs import approval

NAMES = {"shop-db-1", "shop-db-2", "shop-db-3"}


def with_backup(**changes: object) -> Facts:
    return seeing(facts_with_databases(PLATFORM), backup=replace(saved(900), **changes))  # type: ignore[arg-type]


@pytest.mark.parametrize("seed", range(20))
def test_a_spare_machine_is_made_used_and_removed(seed: int) -> None:
    approved = approval.approve(restore_test.plan(PLATFORM, with_backup()), "anna", 0, "")

    def remaining(now: Facts) -> Plan:
        plan = restore_test.plan(PLATFORM, now)
        assert approval.covers(approved, plan)
        return plan

    facts, done = follow(PLATFORM, with_backup(), remaining, random.Random(seed))
    actions = [key.split()[0] for key in done]
    assert actions.index("converge") < actions.index("prove") < actions.index("destroy")
    assert not {"join", "serve", "admit", "leave", "withdraw"} & set(actions)
    assert {machine.name for machine in facts.list_machines("db")} == members(facts) == NAMES
    assert "Nothing to do" in restore_test.plan(PLATFORM, facts).finding


def test_every_other_job_removes_a_spare_machine_that_was_left() -> None:
    facts = with_backup()
    while True:
        plan = restore_test.plan(PLATFORM, facts)
        step = next(step for step in plan.steps if step.key not in {"settle record"})
        if step.action is Action.PROVE:
            break
        from thems_jobs.core.planners import predict

        facts = predict.predict_step(PLATFORM, facts, plan, step)
    left = plan_tiers(PLATFORM, facts, {"db": 3})
    assert not left.refusals
    assert {(change.kind, change.machine) for change in left.changes} == {("remove", "shop-db-4")}


def test_without_a_backup_or_an_answer_it_says_so() -> None:
    missing = seeing(with_backup(), backup=None)
    assert [refusal.reference for refusal in restore_test.plan(PLATFORM, missing).refusals] == ["backup-missing"]
    away = seeing(missing, backup=Unknown("it does not exist"))
    assert [refusal.reference for refusal in restore_test.plan(PLATFORM, away).refusals] == ["backup-folder"]
