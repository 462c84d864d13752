"""Conflicting VMs: late clones of a stalled run, containers, and VMs that are no longer declared."""

import random

import pytest

from tests.simulation.schedules import Schedule, Wish, make_platform, provision_wish, scale_wish
from tests.simulation.world import Vm
from thems_jobs.core.facts import Phase, Stamp
from thems_jobs.core.machines.identity import build_tags, write_stamp
from thems_jobs.core.outcome import ExitCode
from thems_jobs.jobs import scale


def test_a_vm_with_a_duplicate_name_is_reported_and_left_alone() -> None:
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    schedule.furnish(2, 2)
    stamp = Stamp("shop", "shop-web-2", 1099 + 6, "web", Phase.BUILDING)
    second = Vm(stamp.vmid, "shop-web-2", "pve1", "shop", write_stamp(stamp), build_tags(stamp))
    schedule.world.vms[second.vmid] = second
    before = second.state()
    wish = scale_wish(schedule.platform, scale.Parameters({"web": 3}, schedule.clock.now() + 10**6, "show"))
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.REFUSED
    assert [(refusal.reference, refusal.measured) for refusal in outcome.refusals] == [
        ("unmanaged-vm", "it duplicates the name shop-web-2 of VM 1101")
    ]
    assert second.state() == before
    del schedule.world.vms[second.vmid]
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.OK
    schedule.assert_converged(wish)


def test_of_two_unfinished_vms_with_one_name_the_more_advanced_counts() -> None:
    """The response to the first clone was lost, so a second VM was cloned and configured."""
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    schedule.furnish(2, 2)
    for vmid, configured in ((1102, False), (1103, True)):
        stamp = Stamp("shop", "shop-web-3", vmid, "web", Phase.BUILDING)
        tags = build_tags(stamp) if configured else ()
        schedule.world.vms[vmid] = Vm(vmid, "shop-web-3", "pve1", "shop", write_stamp(stamp), tags)
    wish = scale_wish(schedule.platform, scale.Parameters({"web": 3}, schedule.clock.now() + 10**6, "show"))
    why = "it duplicates the name shop-web-3 of VM 1103"
    assert refused(schedule, wish) == [("unmanaged-vm", "VM 1102 (shop-web-3)", why)]


def refused(schedule: Schedule, wish: Wish) -> list[tuple[str, str, str]]:
    outcome = schedule.run(wish)
    assert outcome is not None
    assert outcome.exit is ExitCode.REFUSED
    return [(refusal.reference, refusal.subject, refusal.measured) for refusal in outcome.refusals]


@pytest.mark.parametrize(("vmid", "name"), [(1110, "cache"), (5000, "shop-web-3"), (1110, "shop-web-3")])
def test_a_container_with_a_platform_vmid_or_name_is_unmanaged(vmid: int, name: str) -> None:
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    schedule.furnish(2, 2)
    schedule.world.vms[vmid] = Vm(vmid, name, "pve1", "shop", kind="lxc")
    wish = scale_wish(schedule.platform, scale.Parameters({"web": 3}, schedule.clock.now() + 10**6, "show"))
    assert refused(schedule, wish) == [("unmanaged-vm", f"VM {vmid} ({name})", "it is a container")]


@pytest.mark.parametrize(("vmid", "name", "tier"), [(1300, "shop-cache-1", "cache"), (1110, "shop-web-90", "web")])
def test_an_undeclared_vm_is_unmanaged(vmid: int, name: str, tier: str) -> None:
    """Its tier was removed or renamed, or the tier's IP range was reduced."""
    schedule = Schedule(make_platform(random.Random(2)), random.Random(0))
    schedule.furnish(2, 2)
    stamp = Stamp("shop", name, vmid, tier, Phase.SERVING)
    schedule.world.vms[vmid] = Vm(vmid, name, "pve1", "shop", write_stamp(stamp), build_tags(stamp))
    ((reference, subject, measured),) = refused(schedule, provision_wish(schedule.platform, "shop-web-1"))
    assert (reference, subject) == ("unmanaged-vm", f"VM {vmid} ({name})")
    assert "the platform file does not declare it" in measured
