"""Node capacity: a plan that fits is carried out as planned, even though clones start in waves."""

import random
from dataclasses import replace

import pytest

from tests.simulation.schedules import Schedule, make_platform, scale_wish
from tests.simulation.world import Vm
from thems_jobs.core.facts import ImageStamp, TemplateStage
from thems_jobs.core.machines.image import write_image_stamp
from thems_jobs.core.outcome import ExitCode
from thems_jobs.jobs import scale


def schedule_with_room(*machines: int) -> Schedule:
    """Return a schedule with two clones at a time, whose nodes have capacity for these numbers of web servers."""
    platform = make_platform(random.Random(2))
    names = tuple(f"pve{number + 1}" for number in range(len(machines)))
    proxmox = replace(platform.proxmox, nodes=names, clones_per_storage=2)
    web = replace(platform.tiers["web"], maximum=9)
    schedule = Schedule(replace(platform, proxmox=proxmox, tiers={**platform.tiers, "web": web}), random.Random(0))
    schedule.furnish(2, 2)
    reserve = proxmox.memory_reserve_mib
    for name, count in zip(names, machines, strict=True):
        used = sum(int(vm.options["memory"]) for vm in schedule.ours() if vm.node == name)
        schedule.world.memory_mib[name] = reserve + used + count * web.memory_mib
    return schedule


@pytest.mark.parametrize("others", [0, 1])
def test_waves_of_clones_do_not_overcommit_a_node(others: int) -> None:
    """Unmanaged VMs count too."""
    schedule = schedule_with_room(4 + others, 2)
    options = {"memory": str(schedule.platform.tiers["web"].memory_mib), "cores": "2"}
    for number in range(others):
        schedule.world.vms[7000 + number] = Vm(7000 + number, "postgres", "pve1", "other", options=options)
    before = {vm.vmid for vm in schedule.ours()}
    until = schedule.clock.now() + 10**6
    outcome = schedule.run(scale_wish(schedule.platform, scale.Parameters({"web": 9}, until, "show")))
    assert outcome is not None
    assert [refusal.reference for refusal in outcome.refusals] == ["node-capacity"]
    assert outcome.refusals[0].measured.startswith("capacity for 6 more VMs")
    outcome = schedule.run(scale_wish(schedule.platform, scale.Parameters({"web": 8}, until, "show")))
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message
    new = [vm.node for vm in schedule.ours() if vm.vmid not in before]
    assert (new.count("pve1"), new.count("pve2")) == (4, 2)


def test_on_local_storage_an_event_uses_only_the_nodes_that_have_the_template() -> None:
    schedule = schedule_with_room(2, 2, 9)
    world = schedule.world
    world.has_shared_storage = False
    stamp = ImageStamp("shop", "debian", 1118, "web", TemplateStage.SEALED, built_at=world.vms[900].created_at)
    world.vms[1118] = replace(world.vms[900], vmid=1118, node="pve2", description=write_image_stamp(stamp))
    before, until = {vm.vmid for vm in schedule.ours()}, schedule.clock.now() + 10**6
    refused = schedule.run(scale_wish(schedule.platform, scale.Parameters({"web": 7}, until, "show")))
    assert refused is not None
    assert "node pve3 has no template debian" in refused.refusals[0].measured
    outcome = schedule.run(scale_wish(schedule.platform, scale.Parameters({"web": 6}, until, "show")))
    assert outcome is not None
    assert outcome.exit is ExitCode.OK, outcome.message
    assert sorted(vm.node for vm in schedule.ours() if vm.vmid not in before) == ["pve1", "pve1", "pve2", "pve2"]
