"""Proxmox nodes that are offline, degraded or unused: which VMs count, and what is advised."""

from dataclasses import replace

import pytest

from tests.support.sample_platforms import make_platform, sound_facts
from thems_jobs.core.facts import Facts, Node, NodeDegradation, TemplateImage, UnmanagedVm
from thems_jobs.core.machines.capacity import count_serving
from thems_jobs.core.machines.identity import mark_running
from thems_jobs.core.plan import Action
from thems_jobs.core.planners.fleet import plan_tiers
from thems_jobs.core.planners.health import check_platform_health

PLATFORM = make_platform()
WHY = "node pve9 does not respond"


def away(*vms: UnmanagedVm) -> Facts:
    """Return facts with two web servers and two load balancers serving, and these VMs on an unresponsive node."""
    sound = sound_facts(PLATFORM)
    return replace(
        sound,
        unreachable_vms=vms,
        nodes={**sound.nodes, "pve9": Node("pve9", False, degradation=NodeDegradation.SILENT)},
    )


def made(facts: Facts, target: int) -> int:
    steps = plan_tiers(PLATFORM, facts, {"web": target}).steps
    return sum(step.action is Action.CLONE for step in steps)


def test_a_running_vm_is_counted_and_a_dead_one_is_replaced() -> None:
    vm = UnmanagedVm(1103, "shop-web-3", "shop", WHY, "pve9")
    for runs, count in ((True, 3), (False, 2)):
        facts = away(replace(vm, runs=runs))
        assert count_serving(PLATFORM, facts, "web") == count
        assert count_serving(PLATFORM, facts, "web", besides="pve9") == 2
        assert made(facts, 4) == 4 - count


def test_an_unreachable_running_load_balancer_blocks_changes_to_the_backend_list() -> None:
    vm = UnmanagedVm(1001, "shop-lb-3", "shop", WHY, "pve9")
    assert plan_tiers(PLATFORM, away(vm), {"web": 4}).refusals == ()
    refusals = plan_tiers(PLATFORM, away(replace(vm, runs=True)), {"web": 4}).refusals
    assert [refusal.reference for refusal in refusals] == ["node-offline"]
    assert "Leave it alone" in refusals[0].remedy


@pytest.mark.parametrize("name", ["shop-web-3", ""])
def test_a_vm_that_responds_at_its_address_is_running_even_if_its_name_is_unknown(name: str) -> None:
    vms, address = (
        [UnmanagedVm(1103, name, "shop", WHY), UnmanagedVm(1104, name, "shop", WHY)][: 1 if name else 2],
        "10.77.1.13",
    )
    assert [vm.runs for vm in mark_running(PLATFORM, vms, {address: ""})] == [True, False][: len(vms)]
    assert not any(vm.runs for vm in mark_running(PLATFORM, vms, {"10.77.2.11": ""})), (
        "that is a load balancer's address"
    )


def test_a_node_without_managed_vms_is_ignored() -> None:
    sound = sound_facts(PLATFORM)
    lab = replace(sound, nodes={**sound.nodes, "test-lab": Node("test-lab", False)})
    assert check_platform_health(PLATFORM, lab) == []
    assert [refusal.subject for refusal in check_platform_health(PLATFORM, replace(lab, record_node="test-lab"))] == [
        "node test-lab"
    ]


def test_a_node_with_unknown_status_is_not_treated_as_dead() -> None:
    sound = sound_facts(PLATFORM)
    grey = replace(sound, nodes={**sound.nodes, "pve2": Node("pve2", True, degradation=NodeDegradation.GREY)})
    refusals = check_platform_health(PLATFORM, grey)
    assert [refusal.measured for refusal in refusals] == [f"it {NodeDegradation.GREY}"]
    assert "leave them alone" in refusals[0].remedy


def test_vms_that_go_to_another_storage_than_declared_give_a_warning() -> None:
    template = TemplateImage("debian", 900, "pve1", sound_facts(PLATFORM).at - 60, storage="old")
    storages = tuple(replace(storage, name="old") for storage in sound_facts(PLATFORM).storages)
    facts = sound_facts(PLATFORM, templates={"web": (template,)}, storages=storages)
    plan = plan_tiers(PLATFORM, facts, {"web": 4})
    assert plan.refusals == ()
    assert [warning for warning in plan.warnings if "go to storage old" in warning]
    assert plan_tiers(PLATFORM, sound_facts(PLATFORM), {"web": 4}).warnings == ()
