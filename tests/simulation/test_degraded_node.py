"""The VMs on a degraded node keep serving, so scaling neither duplicates nor loses them."""

import random
from dataclasses import replace

import pytest

from tests.simulation.schedules import Schedule, make_platform, scale_wish
from tests.simulation.session import Session
from thems_jobs.core.facts import NodeDegradation
from thems_jobs.core.outcome import ExitCode
from thems_jobs.jobs import scale
from thems_jobs.ops.monitoring.logs import find_reachable


def schedule_of_three_nodes() -> Schedule:
    """Return a schedule with three web servers and two load balancers, spread over three nodes."""
    platform = make_platform(random.Random(2))
    proxmox = replace(platform.proxmox, nodes=("pve1", "pve2", "pve3"))
    tiers = {**platform.tiers, "web": replace(platform.tiers["web"], baseline=3, maximum=5)}
    schedule = Schedule(replace(platform, proxmox=proxmox, tiers=tiers), random.Random(0))
    schedule.furnish(3, 2)
    return schedule


@pytest.mark.parametrize("half", NodeDegradation)
@pytest.mark.parametrize("node", ["pve2", "pve3"])
def test_scaling_counts_the_vms_on_a_degraded_node(half: NodeDegradation, node: str) -> None:
    schedule = schedule_of_three_nodes()
    world, platform = schedule.world, schedule.platform
    there = {vm.vmid: vm.state() for vm in schedule.ours() if vm.node == node and vm.running}
    assert there
    has_balancer = any(vm.converged == "balancer" for vm in schedule.ours() if vm.node == node)
    world.half[node] = half
    wish = scale_wish(platform, scale.Parameters({"web": 5}, schedule.clock.now() + 10**6, "show"))
    outcome = schedule.run(wish)
    assert outcome is not None
    web = [vm for vm in schedule.ours() if vm.converged == "web"]
    if half is NodeDegradation.SILENT and has_balancer:  # the two backend lists could not be changed together
        assert outcome.exit is ExitCode.REFUSED
        assert {refusal.reference for refusal in outcome.refusals} == {"node-offline"}
        assert len(web) == 3
    else:
        assert outcome.exit in (ExitCode.OK, ExitCode.DEGRADED), (outcome.message, outcome.refusals)
        assert sum(world.web_serves(vm) for vm in web) == len(web) == 5
    assert {vmid: world.vms[vmid].state() for vmid in there} == there, "a VM on the degraded node was changed"
    world.half.clear()
    after = schedule.run(wish)
    assert after is not None
    assert after.exit is ExitCode.OK
    assert len([vm for vm in schedule.ours() if vm.converged == "web"]) == 5


def test_an_event_scales_while_no_node_sends_statistics() -> None:
    schedule = schedule_of_three_nodes()
    schedule.world.half.update(dict.fromkeys(schedule.platform.proxmox.nodes, NodeDegradation.GREY))
    outcome = schedule.run(
        scale_wish(schedule.platform, scale.Parameters({"web": 5}, schedule.clock.now() + 10**6, "show"))
    )
    assert outcome is not None
    assert outcome.exit is ExitCode.DEGRADED, (outcome.message, outcome.refusals)
    assert "no statistics from pve1, pve2, pve3" in outcome.message
    assert sum(schedule.world.web_serves(vm) for vm in schedule.ours() if vm.converged == "web") == 5


def test_a_hung_node_does_not_hide_the_other_load_balancer() -> None:
    """`purge` and `logs` find their VMs this way."""
    schedule = schedule_of_three_nodes()
    lost, left = (vm for vm in schedule.ours() if vm.converged == "balancer")
    schedule.world.half[lost.node] = NodeDegradation.SILENT
    clients = schedule.connect(Session(schedule.world, schedule.chance), schedule.clock)
    assert [*find_reachable(schedule.platform, clients, "balancer")] == [left.name]
