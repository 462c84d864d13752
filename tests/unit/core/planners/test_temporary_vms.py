"""Which VMs count as temporary, and so may be destroyed without an approval."""

from dataclasses import replace

import pytest

from tests.support.sample_database_tier import PLATFORM, facts_with_databases
from tests.support.sample_platforms import serving
from thems_jobs.core.facts import Machine, Phase
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.planners.temporary_vms import is_temporary, plan_temporary_vms, plan_without_leftovers
from thems_jobs.core.rules import MachineUsage, TierUsage

ORDINARY = serving(PLATFORM, "db", 4, phase=Phase.BUILDING)
assert ORDINARY.stamp
MARKED = replace(ORDINARY, stamp=replace(ORDINARY.stamp, temporary=True))


@pytest.mark.parametrize(
    ("machine", "usage", "expected"),
    [
        (MARKED, MachineUsage(), True),
        (replace(ORDINARY, stamp=None), MachineUsage(), True),
        (ORDINARY, MachineUsage(), False),
        (MARKED, MachineUsage(must_leave_cluster=True), False),
        (MARKED, MachineUsage(weights=(0,)), False),
    ],
    ids=["marked", "still being cloned", "unused, but not marked", "a cluster member", "in a backend list"],
)
def test_only_an_unused_vm_with_the_mark_is_temporary(machine: Machine, usage: MachineUsage, expected: bool) -> None:
    assert is_temporary(machine, TierUsage({machine.name: usage})) is expected


def test_the_work_runs_on_the_vm_that_is_cloned_for_it() -> None:
    plan = plan_temporary_vms(
        PLATFORM, facts_with_databases(PLATFORM), ["db"], Step(Action.VERIFY_BACKUP, ""), "a test"
    )
    used = [step.target for step in plan.steps if step.action in (Action.CLONE, Action.VERIFY_BACKUP, Action.DESTROY)]
    assert used == ["shop-db-4"] * 3


def test_only_a_vm_that_takes_a_leftovers_name_waits_until_that_is_destroyed() -> None:
    facts = facts_with_databases(PLATFORM)
    facts = replace(facts, machines={**facts.machines, MARKED.name: MARKED})
    steps = (Step(Action.RESERVE_VMID, "record"), Step(Action.CLONE, MARKED.name), Step(Action.CONVERGE, "shop-db-1"))
    plan = plan_without_leftovers(PLATFORM, facts, lambda _: Plan(steps))
    destroyed = {f"await-destroy {MARKED.name}"}
    assert [step.after for step in plan.steps[:3]] == [destroyed, destroyed, set()]
