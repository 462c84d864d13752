"""Placing VMs on nodes with local storage only, and on storage without linked clones."""

from dataclasses import replace
from typing import Any

from tests.support.sample_platforms import AT, make_platform, serving, sound_facts
from thems_jobs.core.facts import Facts, Phase, Storage, TemplateImage, UnmanagedVm
from thems_jobs.core.machines.storage import Disk, check_free_space
from thems_jobs.core.plan import Action, Plan, estimate_step_s
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.schema.platform import Platform

NODES = ("pve1", "pve2", "pve3")
SPREAD, STRICT = (make_platform(NODES, placement=placement) for placement in ("spread", "strict-spread"))


def local(
    platform: Platform, web: int, free_gib: tuple[int, ...] = (99, 99, 99), homes: tuple[str, ...] = NODES
) -> Facts:
    """Return facts with web servers of 8 GiB on pve1, pve2 and so on."""
    storages = tuple(
        Storage("shared", node, False, True, gib * 1024) for node, gib in zip(NODES, free_gib, strict=True)
    )
    templates = tuple(TemplateImage("debian", 900 + number, node, AT) for number, node in enumerate(homes))
    return sound_facts(platform, web=web, storages=storages, templates=dict.fromkeys(platform.tiers, templates))


def list_targets(plan: Plan) -> list[str]:
    assert not plan.refusals
    return sorted(step.node for step in plan.steps if step.action is Action.CLONE)


def test_space_counts_on_each_node_and_a_full_node_is_avoided() -> None:
    assert list_targets(plan_tiers(SPREAD, local(SPREAD, 3, (8, 8, 8)), {"web": 6})) == list(NODES)
    assert list_targets(plan_tiers(SPREAD, local(SPREAD, 3, (0, 8, 16)), {"web": 6})) == ["pve2", "pve3", "pve3"]


def test_a_full_node_that_anti_affinity_requires_is_refused_for_its_storage() -> None:
    (refusal,) = plan_tiers(STRICT, local(STRICT, 2, (99, 99, 7)), {"web": 3}).refusals
    assert (refusal.measured, refusal.required) == ("7 GiB free on pve3", "8 GiB on pve3 for 1 new VM")


def test_only_a_retained_vm_on_the_full_node_gives_up_its_disk() -> None:
    facts = local(STRICT, 2, (99, 99, 0))
    kept = [serving(STRICT, "web", 6 + n, node, phase=Phase.KEPT, running=False) for n, node in enumerate(NODES)]
    kept = [replace(machine, stamp=replace(machine.stamp, since=AT)) for machine in kept if machine.stamp]
    plan = plan_tiers(STRICT, replace(facts, machines={**facts.machines, **{m.name: m for m in kept}}), {"web": 3})
    assert list_targets(plan) == ["pve3"]
    assert [change.node for change in plan.changes if change.kind == "discard"] == ["pve3"]


def test_a_refusal_names_the_missing_template_and_anti_affinity_but_not_memory() -> None:
    (refusal,) = plan_tiers(STRICT, local(STRICT, 2, homes=NODES[:2]), {"web": 3}).refusals
    assert "node pve1 may have only one VM of this tier (strict-spread)" in refusal.measured
    assert "node pve3 has no template debian" in refusal.measured
    assert "thems-jobs template build web" in refusal.remedy
    assert "memory" not in refusal.remedy


def test_a_strict_replacement_shares_a_node_only_with_its_predecessor_and_only_if_it_must() -> None:
    replaced = frozenset({"shop-web-2"})
    assert list_targets(plan_tiers(STRICT, local(STRICT, 3), {"web": 3}, replaced)) == ["pve2"]
    assert list_targets(plan_tiers(STRICT, local(STRICT, 2), {"web": 2}, replaced)) == ["pve3"]
    busy = local(STRICT, 2)
    busy = replace(busy, nodes={**busy.nodes, "pve3": replace(busy.nodes["pve3"], memory_used_mib=1 << 17)})
    assert list_targets(plan_tiers(STRICT, busy, {"web": 2}, replaced)) == ["pve3"], "although pve2 has more memory"


def test_a_full_clone_gets_time_for_the_size_of_its_disk() -> None:
    platform = replace(SPREAD, tiers={**SPREAD.tiers, "web": replace(SPREAD.tiers["web"], disk_gib=200)})

    def measure(**changes: Any) -> tuple[float, float]:
        facts = sound_facts(platform, templates={"web": (TemplateImage("debian", 900, "pve1", AT, **changes),)})
        (step,) = (s for s in plan_tiers(platform, facts, {"web": 3}).steps if s.action is Action.AWAIT_CLONE)
        assert step.wait
        return estimate_step_s(step, {})[0], step.wait.deadline_s

    assert measure() == (30, platform.timeouts.clone_s)
    assert measure(can_link=False) == (1000, platform.timeouts.clone_s + 8000)


def test_a_vip_that_another_host_has_is_refused() -> None:
    facts = sound_facts(SPREAD, web=0, lb=0, vip_holders=(), taken_addresses={"10.77.0.10": "a host responds there"})
    (refusal,) = plan_tiers(SPREAD, facts, {"lb": 2, "web": 2}).refusals
    assert (refusal.reference, refusal.required) == ("ip-range-exhausted", "a free VIP")


def test_a_vm_that_lost_its_stamp_is_not_taken_for_another_host_at_the_vip() -> None:
    own = UnmanagedVm(1000, "shop-lb-1", "shop", "the stamp in its Notes is missing", tier="lb", remedy="Restore it.")
    facts = sound_facts(SPREAD, web=0, lb=0, vip_holders=(), taken_addresses={"10.77.0.10": "a host responds there"})
    refusals = plan_tiers(SPREAD, replace(facts, unmanaged_vms=(own,)), {"lb": 2, "web": 2}).refusals
    assert [refusal.reference for refusal in refusals] == ["stamp-damaged"]


def test_each_storage_must_hold_only_its_own_disks_and_an_unknown_one_holds_none() -> None:
    storages = [Storage("large", "pve1", True, True, 8 * 1024), Storage("small", "pve1", True, True, 4 * 1024)]
    disks = [Disk("large", "pve1", 8), Disk("small", "pve1", 4), Disk("unknown", "pve1", 1)]
    assert [refusal.subject for refusal in check_free_space(storages, disks, "new VM")] == ["storage unknown"]
