"""Scaling and replacing: the order of removals, and failed Proxmox tasks."""

from dataclasses import replace

import pytest

from tests.support.fact_builders import with_machine
from tests.support.sample_platforms import make_platform, serving, sound_facts
from thems_jobs.core.facts import Machine, Phase, Stamp
from thems_jobs.core.machines.lifecycle import ATTEMPTS
from thems_jobs.core.plan import Action
from thems_jobs.core.planners.fleet import plan_creation, plan_tiers
from thems_jobs.core.roles.registry import compute_tier_usages

PLATFORM = make_platform()


@pytest.mark.parametrize(("holder", "other"), [("shop-lb-1", "shop-lb-2"), ("shop-lb-2", "shop-lb-1")])
def test_the_vip_holder_is_drained_after_the_other_load_balancer_has_stopped(holder: str, other: str) -> None:
    plan = plan_tiers(PLATFORM, sound_facts(PLATFORM, vip_holders=(holder,)), {"lb": 2}, frozenset({holder, other}))
    assert f"await-stop {other}" in next(step.after for step in plan.steps if step.key == f"drain {holder}")


@pytest.mark.parametrize(
    ("power", "attempt", "refused"),
    [("start failed", ATTEMPTS - 1, False), ("starting", ATTEMPTS, False), ("start failed", ATTEMPTS, True)],
)
def test_a_vm_is_abandoned_when_its_last_start_has_failed(power: str, attempt: int, refused: bool) -> None:
    facts = with_machine(sound_facts(PLATFORM), "shop-web-2", running=False, power=power, power_attempt=attempt)
    plan = plan_tiers(PLATFORM, facts, {"web": 2})
    assert [refusal.reference for refusal in plan.refusals] == (["task-failed"] if refused else [])
    assert bool(plan.steps) is not refused


def test_a_running_clone_needs_no_further_capacity() -> None:
    facts = with_machine(sound_facts(PLATFORM, web=3), "shop-web-3", exists=False, stamp=None, clone="cloning")
    full = {name: replace(node, memory_mib=4096) for name, node in facts.nodes.items()}
    assert not plan_tiers(PLATFORM, replace(facts, nodes=full), {"web": 3}).refusals


def test_a_broken_vm_can_be_removed_below_the_minimum() -> None:
    facts = with_machine(sound_facts(PLATFORM), "shop-web-2", running=False)
    assert not plan_tiers(PLATFORM, facts, {"web": 1}).refusals


@pytest.mark.parametrize(("vmid", "discarded"), [(1102, []), (0, ["shop-web-4"])])
def test_a_standby_vm_gives_up_the_last_vmid_unless_one_is_reserved(vmid: int, discarded: list[str]) -> None:
    facts = sound_facts(PLATFORM, taken_vmids=frozenset(range(1100, 1200)))
    new = Machine("shop-web-3", "web", vmid, "10.77.1.13")
    standby = serving(PLATFORM, "web", 4, phase=Phase.READY, running=False)
    facts = replace(facts, machines={**facts.machines, new.name: new, standby.name: standby})
    made = plan_creation(PLATFORM, facts, compute_tier_usages(PLATFORM, facts), "web", [new], 0, frozenset(), {})
    assert [step.target for step in made.steps if step.action is Action.AWAIT_DESTROY] == discarded


def test_a_clone_does_not_wait_for_a_canarys_removal_while_there_is_capacity() -> None:
    facts = sound_facts(PLATFORM, web=3, unpromoted_builds=frozenset({"debian@1"}))
    stamp = Stamp("shop", "shop-web-3", 1102, "web", Phase.BUILDING, image="debian@1")
    plan = plan_tiers(PLATFORM, with_machine(facts, "shop-web-3", stamp=stamp), {"web": 3})
    (clone,) = (step for step in plan.steps if step.action is Action.CLONE)
    assert "await-destroy shop-web-3" in {step.key for step in plan.steps} - clone.after
