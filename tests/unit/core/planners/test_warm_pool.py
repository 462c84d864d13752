"""The warm pool: standby VMs are built without affecting the shop, and are used first when scaling out."""

import random
from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from tests.support.sample_platforms import AT, ROLE, make_platform, serving, sound_facts
from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.warm_pool import plan_warm_pool, plan_with_warm_pool
from thems_jobs.core.record import Approval, Claim, Record
from thems_jobs.core.runs import approval
from thems_jobs.jobs import scale
from thems_jobs.output.status import render_status

PLAIN = make_platform(maximum=10)
PLATFORM = replace(PLAIN, tiers={**PLAIN.tiers, "web": replace(PLAIN.tiers["web"], warm_pool=3)})
BUILD, OLD = f"debian@{int(AT) - 86400}", f"debian@{int(AT) - 9 * 86400}"


def with_ready(count: int, build: str = BUILD, **changes: Any) -> Facts:
    """Return facts with two serving web servers and `count` standby VMs."""
    facts = sound_facts(PLATFORM)
    machines = dict(facts.machines)
    for number in range(3, 3 + count):
        machine = serving(PLATFORM, "web", number, f"pve{number % 2 + 1}", phase=Phase.READY, running=False,
                          ssh_open=False, health="")  # fmt: skip
        assert machine.stamp
        stamp = replace(machine.stamp, image=build, since=AT - 9e5)
        machines[machine.name] = replace(machine, stamp=stamp, **changes)
    return replace(facts, machines=machines, taken_vmids=frozenset(machine.vmid for machine in machines.values()))


@pytest.mark.parametrize(("target", "is_reused"), [(3, False), (5, False), (6, True)])
def test_standby_vms_come_before_a_leftover_that_is_not_marked_temporary(target: int, is_reused: bool) -> None:
    facts, left = with_ready(3), serving(PLATFORM, "web", 6, "pve1", phase=Phase.BUILDING)
    gala = scale.Parameters({"web": target}, AT + 3600, "gala")
    shown = scale.plan(PLATFORM, gala, facts)
    agreed = approval.approve(shown, "anna", AT, shown.digest)
    load_test = Approval("d", "bert", AT, {"up": (left.name,), "down": (left.name,)})
    for approved in (load_test, approval.inherit_leftovers(agreed, load_test)):
        after = replace(facts, machines={**facts.machines, left.name: left}, record=Record(approved=approved))
        plan = scale.plan(PLATFORM, gala, after)
        assert approval.covers(agreed, plan)
        assert [change.machine for change in plan.changes if change.kind == "finish"] == [left.name] * is_reused


def actions(plan: Plan) -> set[Action]:
    return {step.action for step in plan.steps}


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("there", [0, 1])
def test_any_ready_steps_fill_the_warm_pool_without_affecting_serving_vms(seed: int, there: int) -> None:
    chance, facts = random.Random(seed), with_ready(there)
    remaining = plan_warm_pool(PLATFORM, facts)
    agreed = approval.approve(remaining, "cron", AT, remaining.digest)
    while remaining.steps:
        ready = find_ready_steps(remaining, frozenset())
        assert ready, "the plan is deadlocked"
        for step in chance.sample(ready, chance.randint(1, len(ready))):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
        remaining = plan_warm_pool(PLATFORM, facts)
        assert not remaining.refusals, remaining.refusals
        assert approval.covers(agreed, remaining), "it goes beyond what was approved"
    assert remaining.finding == "Nothing to do: standby VMs: 3 of web."
    assert [m.name for m in facts.list_machines("web")] == ["shop-web-1", "shop-web-2"]
    assert not any(m.running for m in facts.list_standby("web"))
    assert approval.is_fulfilled(agreed, facts)


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize(("target", "clones"), [(4, 0), (5, 0), (7, 2)])
def test_scaling_out_uses_standby_vms_first(seed: int, target: int, clones: int) -> None:
    chance, facts, wanted = random.Random(seed), with_ready(3), {"web": target}
    remaining = plan_with_warm_pool(PLATFORM, facts, wanted)
    started = [change.machine for change in remaining.changes if change.kind == "start"]
    assert len(started) == target - 2 - clones
    assert all(change.why == "from the warm pool: 60 s sooner than a clone" for change in remaining.changes
               if change.kind == "start")  # fmt: skip
    assert len([step for step in remaining.steps if step.action is Action.CLONE]) == clones
    assert Action.CONVERGE not in actions(remaining) or clones, "it was configured before"
    agreed = approval.approve(remaining, "anna", AT, remaining.digest)
    while remaining.steps:
        ready = find_ready_steps(remaining, frozenset())
        for step in chance.sample(ready, chance.randint(1, len(ready))):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
        remaining = plan_with_warm_pool(PLATFORM, facts, wanted)
        assert not remaining.refusals, remaining.refusals
        assert approval.covers(agreed, remaining), "it goes beyond what was approved"
    assert sum(is_serving(machine) for machine in facts.list_machines("web")) == target


def test_a_standby_vm_gets_configuration_changes_before_it_receives_traffic() -> None:
    """A new password or role is applied at start. A VM with outdated packages is not used at all."""
    changed = replace(with_ready(3), configurations=dict.fromkeys(PLATFORM.tiers, "new"))
    late = plan_with_warm_pool(PLATFORM, changed, {"web": 5})
    started = {change.machine for change in late.changes if change.kind == "start"}
    assert started == {step.target for step in late.steps if step.action is Action.CONVERGE} - {
        "shop-web-1",
        "shop-web-2",
    }
    old = plan_with_warm_pool(PLATFORM, with_ready(3, OLD), {"web": 5})
    assert Action.WAKE not in actions(old)
    assert len([step for step in old.steps if step.action is Action.CLONE]) == 3


def test_the_scheduled_run_updates_standby_vms() -> None:
    changed = replace(with_ready(3), configurations={**dict.fromkeys(PLATFORM.tiers, ROLE), "web": "new"})
    renewed = plan_warm_pool(PLATFORM, changed)
    assert [change.kind for change in renewed.changes] == ["renew"] * 3
    after = predict.predict_plan(PLATFORM, changed, renewed)
    assert {machine.converged for machine in after.list_standby("web")} == {"new"}
    rebuilt = plan_warm_pool(PLATFORM, with_ready(3, OLD))
    assert sorted(change.kind for change in rebuilt.changes) == ["create"] * 3 + ["discard"] * 3


def test_a_standby_vm_with_a_revoked_ssh_key_is_replaced_and_never_started() -> None:
    facts = with_ready(3, has_revoked_key=True)
    assert Action.WAKE not in actions(plan_with_warm_pool(PLATFORM, facts, {"web": 5}))
    assert sorted(change.kind for change in plan_warm_pool(PLATFORM, facts).changes) == ["create"] * 3 + ["discard"] * 3


def test_a_standby_vm_that_was_started_manually_is_left_alone() -> None:
    """Another one is created instead."""
    facts = with_ready(3)
    started = replace(facts.machines["shop-web-3"], running=True)
    facts = replace(facts, machines={**facts.machines, started.name: started})
    assert [change.kind for change in plan_warm_pool(PLATFORM, facts).changes] == ["create"]
    needed = plan_with_warm_pool(PLATFORM, facts, {"web": 5})
    assert started.name not in {step.target for step in needed.steps}


def test_a_standby_vm_counts_for_no_gate_and_its_disk_can_be_reclaimed() -> None:
    facts = with_ready(3, OLD)
    assert len(facts.list_machines("web")) == 2
    assert not plan_tiers(PLATFORM, facts, {"web": 2}).steps
    reserve_mib = 8 * 1024
    full = replace(facts, storages=tuple(replace(storage, free_mib=reserve_mib) for storage in facts.storages))
    plan = plan_with_warm_pool(PLATFORM, full, {"web": 5})
    assert not plan.refusals
    assert len([step for step in plan.steps if step.action is Action.DESTROY_IDLE]) == 2


def test_the_pool_is_not_refilled_during_an_event() -> None:
    gala = Claim("gala", {"web": 5}, AT + 3600, "anna")
    plan = plan_warm_pool(PLATFORM, replace(with_ready(0), record=Record(claims=(gala,))))
    assert (plan.steps, plan.notes) == ((), ("web is refilled after the active event",))


def test_missing_serving_vms_take_priority_over_the_pool() -> None:
    facts = with_ready(0)
    facts = replace(facts, machines={name: m for name, m in facts.machines.items() if name != "shop-web-2"})
    plan = plan_warm_pool(PLATFORM, facts)
    assert not plan.steps
    assert "thems-jobs provision web" in plan.notes[0]
    assert replace(facts, record=Record()) == facts


@pytest.mark.parametrize(("spare_vmids", "refused"), [(0, ["vmid-range-exhausted"]), (1, [])])
def test_a_refill_counts_on_the_vmids_of_outdated_standby_vms(spare_vmids: int, refused: list[str]) -> None:
    facts = with_ready(2, OLD)
    facts = replace(facts, taken_vmids=facts.taken_vmids | set(range(1100, 1200 - spare_vmids)))
    plan = plan_warm_pool(PLATFORM, facts)
    assert [refusal.reference for refusal in plan.refusals] == refused
    (reservation,) = (step for step in plan.steps if step.action is Action.RESERVE_VMID)
    assert reservation.after == {"await-destroy shop-web-3", "await-destroy shop-web-4"}


@pytest.mark.parametrize(("spare_vmids", "refused"), [(0, []), (3, ["storage-full"])])
def test_a_refill_counts_on_the_disk_space_only_of_vms_that_go_first(spare_vmids: int, refused: list[str]) -> None:
    """With spare VMIDs, the clones do not wait until the outdated VMs are destroyed."""
    facts = with_ready(3, OLD)
    storages = tuple(replace(storage, free_mib=1024) for storage in facts.storages)
    facts = replace(facts, storages=storages, taken_vmids=facts.taken_vmids | set(range(1100, 1200 - spare_vmids)))
    assert [refusal.reference for refusal in plan_warm_pool(PLATFORM, facts).refusals] == refused


@pytest.mark.parametrize("running", [True, False])
def test_standby_vms_that_proxmox_backs_up_are_left_alone(running: bool) -> None:
    """Vzdump starts a stopped VM, paused."""
    facts = with_ready(3, locked="backup", running=running)
    assert not plan_warm_pool(PLATFORM, facts).steps
    assert actions(plan_with_warm_pool(PLATFORM, facts, {"web": 3})) & {Action.CLONE, Action.WAKE} == {Action.CLONE}
    console = Console(width=200, record=True)
    console.print(render_status(PLATFORM, facts, Plan(), {}))
    said = console.export_text()
    assert ("3 of 3 standby VMs" in said, "locked by Proxmox (backup)" in said, "stop it" in said) == (
        True,
        True,
        False,
    )
