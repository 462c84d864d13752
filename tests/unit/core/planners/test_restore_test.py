"""The restore test: a temporary VM verifies the latest backup and is removed. It never joins the cluster."""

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
def test_a_temporary_vm_is_created_used_and_removed(seed: int) -> None:
    approved = approval.approve(restore_test.plan(PLATFORM, with_backup()), "anna", 0, "")

    def remaining(now: Facts) -> Plan:
        plan = restore_test.plan(PLATFORM, now)
        assert approval.covers(approved, plan)
        return plan

    facts, done = follow(PLATFORM, with_backup(), remaining, random.Random(seed))
    actions = [key.split()[0] for key in done]
    assert actions.index("converge") < actions.index("verify-backup") < actions.index("destroy")
    assert not {"join", "serve", "add-backend", "leave", "drain"} & set(actions)
    assert {machine.name for machine in facts.list_machines("db")} == members(facts) == NAMES
    assert "Nothing to do" in restore_test.plan(PLATFORM, facts).finding


def test_other_jobs_remove_a_leftover_temporary_vm() -> None:
    facts = with_backup()
    while True:
        plan = restore_test.plan(PLATFORM, facts)
        step = next(step for step in plan.steps if step.key not in {"clear-reservations record"})
        if step.action is Action.VERIFY_BACKUP:
            break
        from thems_jobs.core.planners import predict

        facts = predict.predict_step(PLATFORM, facts, plan, step)
    left = plan_tiers(PLATFORM, facts, {"db": 3})
    assert not left.refusals
    assert {(change.kind, change.machine) for change in left.changes} == {("remove", "shop-db-4")}


def test_a_missing_backup_or_backup_directory_is_refused() -> None:
    missing = seeing(with_backup(), backup=None)
    assert [refusal.reference for refusal in restore_test.plan(PLATFORM, missing).refusals] == ["backup-missing"]
    away = seeing(missing, backup=Unknown("it does not exist"))
    assert [refusal.reference for refusal in restore_test.plan(PLATFORM, away).refusals] == ["backup-folder"]
