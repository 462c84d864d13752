"""Which VMs count as hung, and what every plan does with them."""

from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.sample_platforms import make_platform, serving, sound_facts
from tests.support.strategies import worlds
from tests.unit.core.planners.test_fleet_properties import CASES, RUNS
from thems_jobs.core.facts import Facts, Node, NodeDegradation, Phase
from thems_jobs.core.machines import hung
from thems_jobs.core.plan import Action, find_ready_steps
from thems_jobs.core.planners.predict import predict_plan
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.jobs import provision

PLATFORM = make_platform()
DOWN = "the load balancers report it down"


def with_silent(facts: Facts, tier: str, number: int, **changes: Any) -> Facts:
    machine = serving(PLATFORM, tier, number, **{"ssh_open": False, "health": DOWN, **changes})
    return replace(facts, machines={**facts.machines, machine.name: machine})


def list_hung(facts: Facts, agent_responds: bool) -> list[str]:
    usages = registry.compute_tier_usages(PLATFORM, facts)
    return [m.name for m in hung.list_suspects(facts) if hung.is_hung(facts, usages[m.tier], m, agent_responds)]


@pytest.mark.parametrize(
    ("tier", "changes", "agent_responds", "is_hung"),
    [
        ("web", {}, False, True),
        ("web", {}, True, True),
        ("web", {"health": ""}, False, True),
        ("web", {"health": ""}, True, False),
        ("web", {"health": "ok"}, False, False),
        ("web", {"ssh_open": True}, False, False),
        ("web", {"running": False}, False, False),
        ("web", {"locked": "backup"}, False, False),
        ("web", {"phase": Phase.BUILDING}, False, False),
        ("lb", {}, False, True),
        ("lb", {}, True, False),
    ],
)
def test_a_closed_ssh_port_needs_a_second_witness(
    tier: str, changes: dict[str, Any], agent_responds: bool, is_hung: bool
) -> None:
    facts = with_silent(sound_facts(PLATFORM), tier, 2, **changes)
    assert list_hung(facts, agent_responds) == ([f"shop-{tier}-2"] if is_hung else [])


def test_a_network_fault_is_not_blamed_on_the_vms() -> None:
    tier = with_silent(with_silent(sound_facts(PLATFORM), "web", 1), "web", 2)
    assert list_hung(tier, agent_responds=True) == []
    assert list_hung(tier, agent_responds=False) == ["shop-web-1", "shop-web-2"]
    assert list_hung(with_silent(with_silent(tier, "lb", 1), "lb", 2), agent_responds=False) == []


def test_the_vms_of_a_degraded_node_are_left_alone() -> None:
    facts = with_silent(sound_facts(PLATFORM), "web", 2)
    nodes = {**facts.nodes, "pve1": Node("pve1", True, degradation=NodeDegradation.GREY)}
    assert list_hung(replace(facts, nodes=nodes), agent_responds=False) == []


def with_hung(facts: Facts, data: Any) -> Facts:
    """Return the facts with some serving VMs hung."""
    able = [m for m in facts.machines.values() if m.phase is Phase.SERVING and m.running and not (m.power or m.locked)]
    chosen = [m.updated(hung=True, ssh_open=False, health=DOWN) for m in able if data.draw(st.booleans())]
    return replace(facts, machines={**facts.machines, **{machine.name: machine for machine in chosen}})


@RUNS
@given(worlds(sound=True), st.data())
def test_every_hung_vm_is_reset_or_removed_and_none_with_data_is_replaced(
    world: tuple[Platform, Facts], data: Any
) -> None:
    platform, facts = world[0], with_hung(world[1], data)
    plan = provision.plan(platform, provision.Parameters(), facts)
    assert not plan.steps or find_ready_steps(plan, frozenset()), "the plan is deadlocked"
    assert all(facts.machines[step.target].hung for step in plan.steps if step.action is Action.RESET)
    if not plan.refusals:
        assert not [m.name for m in predict_plan(platform, facts, plan).machines.values() if m.hung]
    if [machine.hung for machine in facts.list_machines("monitor")] == [True]:
        assert not [step for step in plan.steps if step.action is Action.DESTROY and "monitor" in step.target]


@CASES
@given(worlds(), st.data())
def test_no_repair_passes_a_gate_that_concerns_all_tiers(world: tuple[Platform, Facts], data: Any) -> None:
    platform, facts = world[0], replace(with_hung(world[1], data), quorate=False)
    plan = provision.plan(platform, provision.Parameters(), facts)
    assert all(step.action is Action.UNDRAIN for step in plan.steps if plan.is_ungated(step))
