"""Building the templates of several tiers in one run: in parallel, as far as capacity allows."""

from collections.abc import Iterator
from dataclasses import replace
from itertools import pairwise
from typing import Any

from tests.support.sample_platforms import AT, ROLE, make_platform
from thems_jobs.core.facts import Facts, ImageStamp, Machine, Node, Storage, TemplateImage, TemplateStage
from thems_jobs.core.machines.image import format_copy_name
from thems_jobs.core.machines.template import plan_builds
from thems_jobs.core.plan import Action, Plan, Step, find_ready_steps
from thems_jobs.core.record import Record
from thems_jobs.core.schema.platform import Platform

IMAGE = "local:import/debian.qcow2"
TIERS = {"web": AT - 1, "lb": AT - 1}
NODES = ("pve1", "pve2")


def two_tiers() -> Platform:
    """Return a platform with a template per tier: 1024 MiB of memory and 8 GiB of disk, and 512 MiB and 4 GiB."""
    platform = make_platform()
    own = {
        name: replace(tier, template=replace(tier.template, name=f"shop-{name}", vmid=900 + number, image=IMAGE))
        for number, (name, tier) in enumerate(platform.tiers.items())
    }
    return replace(platform, tiers=own)


def blank(platform: Platform, tier: str) -> dict[str, Machine]:
    names = (platform.tiers[tier].template.name, format_copy_name(platform.tiers[tier]))
    return {name: Machine(name, tier, 0, "10.77.1.60") for name in names}


def nothing(platform: Platform, memory_mib: int = 65536, free_mib: int = 500_000) -> Facts:
    return Facts(
        at=AT, record=Record(), machines={**blank(platform, "web"), **blank(platform, "lb")},
        nodes={name: Node(name, True, 16, 0, memory_mib, 0) for name in NODES},
        storages=tuple(Storage("shared", node, True, True, free_mib) for node in NODES),
        configurations=dict.fromkeys(TIERS, ROLE), image_nodes={IMAGE: frozenset(NODES)},
    )  # fmt: skip


def after(platform: Platform, facts: Facts, step: Step) -> Facts:
    """Return the facts after one step."""
    machine = facts.machines[step.target]
    tier = machine.tier
    if step.action is Action.AWAIT_CONVERT:
        known = facts.templates.get(tier, ())
        made = TemplateImage(platform.tiers[tier].template.name, machine.vmid, machine.node, AT, ROLE)
        machines = {**facts.machines, **blank(platform, tier)}
        return replace(facts, machines=machines, templates={**facts.templates, tier: (*known, made)})
    stamp = machine.image or ImageStamp("shop", machine.name, 900, tier, TemplateStage.MADE)
    changes: dict[Action, dict[str, Any]] = {
        Action.CREATE: {"power": "creating", "node": step.node},
        Action.COPY: {"power": "copying", "node": step.node},
        Action.AWAIT_CREATE: {"power": "", "exists": True, "image": stamp, "disk_gib": 2},
        Action.AWAIT_COPY: {
            "power": "",
            "exists": True,
            "image": replace(stamp, making=TemplateStage.SEALED, roles=ROLE),
        },
        Action.RESIZE_DISK: {"power": "growing"},
        Action.AWAIT_RESIZE: {"power": "", "disk_gib": 8},
        Action.START: {"power": "starting"},
        Action.AWAIT_BOOT: {"running": True, "ssh_open": True, "host_key": "known", "power": "", "first_boot": "busy"},
        Action.AWAIT_UPGRADE: {"first_boot": ""},
        Action.BAKE: {"image": replace(stamp, making=TemplateStage.BAKED, roles=ROLE)},
        Action.SEAL: {"image": replace(stamp, making=TemplateStage.SEALED)},
        Action.STOP: {"power": "stopping"},
        Action.AWAIT_STOP: {"power": "", "running": False, "ssh_open": False},
        Action.CONVERT: {"power": "converting"},
    }
    return replace(facts, machines={**facts.machines, step.target: replace(machine, **changes[step.action])})


def played(platform: Platform, facts: Facts) -> Iterator[tuple[Plan, list[Step], Facts]]:
    """Yield every plan until none remains, with its ready steps and the facts after all of those."""
    for _ in range(60):
        plan = plan_builds(platform, TIERS, facts)
        assert not plan.refusals
        if not plan.steps:
            return
        ready = find_ready_steps(plan, frozenset())
        for step in ready:
            facts = after(platform, facts, step)
        yield plan, ready, facts
    raise AssertionError("it does not end")


def test_templates_are_built_in_parallel_and_every_plan_is_the_rest_of_the_previous_one() -> None:
    platform = two_tiers()
    rounds = list(played(platform, nothing(platform)))
    assert {step.key for step in rounds[0][1]} == {"create shop-web", "create shop-lb"}
    for (plan, done, _), (following, _, _) in pairwise(rounds):
        assert {s.key for s in following.steps} == {s.key for s in plan.steps} - {s.key for s in done}
    assert {tier: len(made) for tier, made in rounds[-1][2].templates.items()} == {"web": 2, "lb": 2}


def test_a_template_that_does_not_fit_beside_the_others_is_built_later_and_fails_no_gate() -> None:
    """One node has capacity for either template, the other for neither."""
    platform = two_tiers()
    reserve = platform.proxmox.memory_reserve_mib
    facts = nothing(platform, memory_mib=reserve + 1024)
    facts = replace(facts, nodes={**facts.nodes, "pve2": Node("pve2", True, 16, 0, 0, 0)})
    rounds = list(played(platform, facts))
    assert [step.key for step in rounds[0][1]] == ["create shop-web"]
    for _, _, later in rounds:
        there = [m for m in later.machines.values() if m.exists and m.running]
        assert len(there) <= 1, "they never run at the same time"
    assert {tier: len(made) for tier, made in rounds[-1][2].templates.items()} == {"web": 2, "lb": 2}


def test_the_storage_must_have_space_for_all_templates() -> None:
    platform = two_tiers()
    refused = plan_builds(platform, TIERS, nothing(platform, free_mib=10 * 1024)).refusals
    assert [refusal.reference for refusal in refused] == ["storage-full"]
    assert (refused[0].measured, refused[0].required) == ("10 GiB free", "24 GiB for 4 templates")


def test_a_gate_that_fails_for_all_templates_is_reported_once() -> None:
    platform = two_tiers()
    refused = plan_builds(platform, TIERS, replace(nothing(platform), quorate=False)).refusals
    assert [refusal.reference for refusal in refused] == ["no-quorum"]


def test_local_storage_that_is_too_small_gets_one_refusal_with_each_node_s_total() -> None:
    platform = two_tiers()
    storages = (Storage("shared", "pve1", False, True, 9 * 1024), Storage("shared", "pve2", False, True, 2 * 1024))
    (refusal,) = plan_builds(platform, TIERS, replace(nothing(platform), storages=storages)).refusals
    assert refusal.measured == "9 GiB free on pve1, 2 GiB free on pve2"
    assert refusal.required == "12 GiB on pve1, 12 GiB on pve2 for 4 templates"


def test_a_copy_on_local_storage_waits_for_the_memory_of_other_builds_instead_of_being_skipped() -> None:
    platform = two_tiers()
    facts = nothing(platform, memory_mib=platform.proxmox.memory_reserve_mib + 1024)
    nodes = {**facts.nodes, "pve1": Node("pve1", True, 16, 0, 65536, 0)}
    storages = tuple(replace(storage, shared=False) for storage in facts.storages)
    plan = plan_builds(platform, TIERS, replace(facts, nodes=nodes, storages=storages))
    assert (len(plan.changes), plan.warnings) == (4, ())
    assert [step.key for step in find_ready_steps(plan, frozenset())] == ["create shop-web"]
