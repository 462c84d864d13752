"""Machines that wait switched off are made beside the shop, and serve first when somebody needs more."""

import random
from dataclasses import replace
from typing import Any

import pytest

from tests.support.sample_platforms import AT, ROLE, make_platform, serving, sound_facts
from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Action, Plan, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.warm_pool import plan_warm_pool, plan_with_warm_pool
from thems_jobs.core.record import Claim, Record
from thems_jobs.core.runs import approval

PLAIN = make_platform(maximum=10)
PLATFORM = replace(PLAIN, tiers={**PLAIN.tiers, "web": replace(PLAIN.tiers["web"], ready=3)})
BUILD, OLD = f"debian@{int(AT) - 86400}", f"debian@{int(AT) - 9 * 86400}"


def with_ready(count: int, build: str = BUILD, **changes: Any) -> Facts:
    """A shop with two web machines, and so many that are ready."""
    facts = sound_facts(PLATFORM)
    machines = dict(facts.machines)
    for number in range(3, 3 + count):
        machine = serving(PLATFORM, "web", number, f"pve{number % 2 + 1}", phase=Phase.READY, running=False,
                          ssh_open=False, health="")  # fmt: skip
        assert machine.stamp
        stamp = replace(machine.stamp, image=build, since=AT - 9e5)
        machines[machine.name] = replace(machine, stamp=stamp, **changes)
    return replace(facts, machines=machines, taken_vmids=frozenset(machine.vmid for machine in machines.values()))


def actions(plan: Plan) -> set[Action]:
    return {step.action for step in plan.steps}


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("there", [0, 1])
def test_any_heads_lead_to_machines_that_are_ready_and_nobody_notices(seed: int, there: int) -> None:
    chance, facts = random.Random(seed), with_ready(there)
    remaining = plan_warm_pool(PLATFORM, facts)
    agreed = approval.approve(remaining, "cron", AT, remaining.digest)
    while remaining.steps:
        ready = find_ready_steps(remaining, frozenset())
        assert ready, "a plan that waits for itself"
        for step in chance.sample(ready, chance.randint(1, len(ready))):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
        remaining = plan_warm_pool(PLATFORM, facts)
        assert not remaining.refusals, remaining.refusals
        assert approval.covers(agreed, remaining), "it goes beyond what was approved"
    assert remaining.finding == "Nothing to do: machines that are ready: 3 of web."
    assert [m.name for m in facts.list_machines("web")] == ["shop-web-1", "shop-web-2"]
    assert not any(m.running for m in facts.list_standby("web"))
    assert approval.is_fulfilled(agreed, facts)


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize(("target", "clones"), [(4, 0), (5, 0), (7, 2)])
def test_who_needs_machines_gets_those_that_are_ready_first(seed: int, target: int, clones: int) -> None:
    chance, facts, wanted = random.Random(seed), with_ready(3), {"web": target}
    remaining = plan_with_warm_pool(PLATFORM, facts, wanted)
    started = [change.machine for change in remaining.changes if change.kind == "start"]
    assert len(started) == target - 2 - clones
    assert all(change.why == "it is ready, switched off: 60 s sooner than a clone" for change in remaining.changes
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


def test_what_changed_while_a_machine_slept_reaches_it_before_its_first_visitor() -> None:
    """A password or a role that is new is brought up then; a machine with old packages does not serve at all."""
    changed = replace(with_ready(3), configurations=dict.fromkeys(PLATFORM.tiers, "new"))
    late = plan_with_warm_pool(PLATFORM, changed, {"web": 5})
    started = {change.machine for change in late.changes if change.kind == "start"}
    assert started == {step.target for step in late.steps if step.action is Action.CONVERGE} - {
        "shop-web-1",
        "shop-web-2",
    }
    old = plan_with_warm_pool(PLATFORM, with_ready(3, OLD), {"web": 5})
    assert Action.RECALL not in actions(old)
    assert len([step for step in old.steps if step.action is Action.CLONE]) == 3


def test_the_timer_brings_up_to_date_what_sleeps() -> None:
    changed = replace(with_ready(3), configurations={**dict.fromkeys(PLATFORM.tiers, ROLE), "web": "new"})
    renewed = plan_warm_pool(PLATFORM, changed)
    assert [change.kind for change in renewed.changes] == ["renew"] * 3
    after = predict.predict_plan(PLATFORM, changed, renewed)
    assert {machine.converged for machine in after.list_standby("web")} == {"new"}
    anew = plan_warm_pool(PLATFORM, with_ready(3, OLD))
    assert sorted(change.kind for change in anew.changes) == ["discard"] * 3 + ["make"] * 3


def test_one_that_somebody_started_or_whose_node_is_away_is_left_alone() -> None:
    """Another is made instead."""
    facts = with_ready(3)
    started = replace(facts.machines["shop-web-3"], running=True)
    facts = replace(facts, machines={**facts.machines, started.name: started})
    assert [change.kind for change in plan_warm_pool(PLATFORM, facts).changes] == ["make"]
    needed = plan_with_warm_pool(PLATFORM, facts, {"web": 5})
    assert started.name not in {step.target for step in needed.steps}


def test_a_machine_that_is_ready_counts_for_no_gate_and_its_disk_is_free_for_others() -> None:
    facts = with_ready(3, OLD)
    assert len(facts.list_machines("web")) == 2
    assert not plan_tiers(PLATFORM, facts, {"web": 2}).steps
    reserve_mib = 8 * 1024
    full = replace(facts, storages=tuple(replace(storage, free_mib=reserve_mib) for storage in facts.storages))
    plan = plan_with_warm_pool(PLATFORM, full, {"web": 5})
    assert not plan.refusals
    assert len([step for step in plan.steps if step.action is Action.DISCARD]) == 2


def test_during_an_event_none_is_made() -> None:
    gala = Claim("gala", {"web": 5}, AT + 3600, "anna")
    plan = plan_warm_pool(PLATFORM, replace(with_ready(0), record=Record(claims=(gala,))))
    assert (plan.steps, plan.notes) == ((), ("web has an event",))


def test_while_machines_that_serve_are_missing_they_come_first() -> None:
    facts = with_ready(0)
    facts = replace(facts, machines={name: m for name, m in facts.machines.items() if name != "shop-web-2"})
    plan = plan_warm_pool(PLATFORM, facts)
    assert not plan.steps
    assert "thems-jobs provision web" in plan.notes[0]
    assert replace(facts, record=Record()) == facts
