"""The restore test: a temporary VM verifies the latest backup and is removed. It never joins the cluster."""

import random
from dataclasses import replace
from typing import Any

import pytest

from tests.support.fact_builders import seeing
from tests.support.sample_database_tier import PLATFORM, facts_with_databases, follow, members, saved
from tests.support.sample_platforms import serving
from thems_jobs.core.facts import Facts, Phase, Unknown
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


@pytest.mark.parametrize("proved_at", [None, 950.0])
def test_only_a_verified_backup_needs_no_step(proved_at: float | None) -> None:
    assert bool(restore_test.plan(PLATFORM, with_backup(proved_at=proved_at)).steps) == (proved_at is None)


def test_a_missing_backup_or_backup_directory_is_refused() -> None:
    missing = seeing(with_backup(), backup=None)
    assert [refusal.reference for refusal in restore_test.plan(PLATFORM, missing).refusals] == ["backup-missing"]
    away = seeing(missing, backup=Unknown("it does not exist"))
    assert [refusal.reference for refusal in restore_test.plan(PLATFORM, away).refusals] == ["backup-folder"]


@pytest.mark.parametrize(
    ("changes", "reference"),
    [({"quorate": False}, "no-quorum"), ({"taken_vmids": frozenset(range(1300, 1400))}, "vmid-range-exhausted")],
)
def test_the_common_gates_apply_to_a_temporary_vm(changes: dict[str, Any], reference: str) -> None:
    assert [one.reference for one in restore_test.plan(PLATFORM, seeing(with_backup(), **changes)).refusals] == [
        reference
    ]


def test_a_standby_vm_gives_up_the_last_vmid() -> None:
    facts, standby = with_backup(), serving(PLATFORM, "db", 4, phase=Phase.READY, running=False)
    facts = replace(facts, machines={**facts.machines, standby.name: standby}, taken_vmids=frozenset(range(1300, 1400)))
    plan = restore_test.plan(PLATFORM, facts)
    assert not plan.refusals
    assert "await-destroy shop-db-4" in next(step.after for step in plan.steps if step.action is Action.CLONE)
