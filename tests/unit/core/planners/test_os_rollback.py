"""Retained VMs return all at once, or in batches that fit the capacity. Only then are the newer VMs removed."""

import random
from dataclasses import replace

import pytest

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from tests.support.sampling import sample
from thems_jobs.core.facts import Facts, Machine, Phase, TemplateImage, parse_build_time
from thems_jobs.core.machines.capacity import is_serving
from thems_jobs.core.plan import Action, find_ready_steps
from thems_jobs.core.planners import predict
from thems_jobs.core.planners.os_rollback import plan_os_rollback
from thems_jobs.core.runs import approval
from thems_jobs.core.schema.database import Database
from thems_jobs.core.schema.platform import Platform

PLATFORM = make_platform(nodes=("pve1", "pve2"), minimum=2, baseline=3, maximum=6)
OLD, NEW = f"debian@{int(AT) - 86400}", f"debian@{int(AT) - 3600}"
TIERS = ("web", "lb")


def from_build(machine: Machine, build: str, phase: Phase = Phase.SERVING) -> Machine:
    assert machine.stamp
    return replace(machine, stamp=replace(machine.stamp, image=build, phase=phase, since=AT - 1800))


def upgraded(web_kept: int = 3, lb_kept: int = 2) -> Facts:
    """Return the facts after an OS upgrade, with this many previous VMs retained."""
    facts = sound_facts(PLATFORM, web=3)
    machines = {name: from_build(machine, NEW) for name, machine in facts.machines.items()}
    for tier, first, count in (("web", 4, web_kept), ("lb", 3, lb_kept)):
        for number in range(first, first + count):
            old = serving(PLATFORM, tier, number, f"pve{number % 2 + 1}", running=False, ssh_open=False, health="")
            machines[old.name] = from_build(old, OLD, Phase.KEPT)
    newest = (TemplateImage("debian", 901, "pve1", parse_build_time(NEW)),)
    taken = frozenset(machine.vmid for machine in machines.values())
    return replace(facts, machines=machines, templates=dict.fromkeys(facts.templates, newest), taken_vmids=taken)


def with_room(facts: Facts, more: int) -> Facts:
    """Return the facts with spare capacity for `more` web servers on each node."""
    reserve, size = PLATFORM.proxmox.memory_reserve_mib, PLATFORM.tiers["web"].memory_mib
    used = dict.fromkeys(facts.nodes, reserve + more * size)
    for machine in facts.machines.values():
        used[machine.node] += 0 if machine.phase is Phase.KEPT else PLATFORM.tiers[machine.tier].memory_mib
    return replace(facts, nodes={name: replace(node, memory_mib=used[name]) for name, node in facts.nodes.items()})


@pytest.mark.parametrize("seed", sample(range(8), 2))
@pytest.mark.parametrize(
    ("platform", "facts"),
    [
        (PLATFORM, upgraded()),
        (PLATFORM, upgraded(web_kept=1, lb_kept=1)),
        (PLATFORM, with_room(upgraded(), 1)),
        (replace(PLATFORM, database=Database(max_connections=60)), upgraded()),  # for four web servers
    ],
    ids=["all are retained", "some are retained", "little capacity", "few connections"],
)
def test_any_ready_steps_roll_back_and_capacity_never_drops(platform: Platform, facts: Facts, seed: int) -> None:
    chance, remaining = random.Random(seed), plan_os_rollback(platform, facts, TIERS)
    assert not remaining.refusals, remaining.refusals
    agreed = approval.approve(remaining, "anna", AT, remaining.digest)
    while remaining.steps:
        ready = find_ready_steps(remaining, frozenset())
        assert ready, "the plan is deadlocked"
        for step in chance.sample(ready, chance.randint(1, len(ready))):
            facts = predict.predict_step(platform, facts, remaining, step)
            for tier, count in (("web", 3), ("lb", 2)):
                assert sum(is_serving(replace(m, health="")) for m in facts.list_machines(tier)) >= count, (
                    f"after {step.key}"
                )
        remaining = plan_os_rollback(platform, facts, TIERS)
        assert not remaining.refusals, remaining.refusals
        assert approval.covers(agreed, remaining), "it goes beyond what was approved"
    assert {machine.build for tier in TIERS for machine in facts.list_machines(tier)} == {OLD}
    assert [len(facts.list_machines(tier)) for tier in TIERS] == [3, 2]


def test_all_retained_vms_return_at_once_and_none_is_cloned() -> None:
    remaining = plan_os_rollback(PLATFORM, upgraded(), TIERS)
    first = {step.target for step in remaining.steps if step.action is Action.WAKE}
    assert first == {"shop-web-4", "shop-web-5", "shop-web-6", "shop-lb-3", "shop-lb-4"}
    assert [step.key for step in find_ready_steps(remaining, frozenset())] == ["revert-template debian"]
    assert not [step for step in remaining.steps if step.action is Action.CLONE]


def test_a_retained_vm_with_a_revoked_ssh_key_is_cloned_anew_instead_of_started() -> None:
    facts = upgraded()
    machines = {name: replace(machine, has_revoked_key=machine.idle) for name, machine in facts.machines.items()}
    remaining = plan_os_rollback(PLATFORM, replace(facts, machines=machines), ["web"])
    actions = [step.action for step in remaining.steps]
    assert (actions.count(Action.WAKE), actions.count(Action.CLONE), remaining.refusals) == (0, 3, ())


def test_a_rollback_needs_retained_vms_and_is_not_repeated() -> None:
    assert [r.reference for r in plan_os_rollback(PLATFORM, upgraded(0, 0), TIERS).refusals] == ["no-rollback-target"]
    facts = upgraded(web_kept=6)
    while (remaining := plan_os_rollback(PLATFORM, facts, ("web",))).steps:
        for step in find_ready_steps(remaining, frozenset()):
            facts = predict.predict_step(PLATFORM, facts, remaining, step)
    assert facts.list_retained("web"), "more were retained than are needed"
    assert not remaining.refusals
    assert remaining.finding.startswith("Nothing to do")
