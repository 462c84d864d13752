"""A frozen VM is healed by the scheduled `scale --expire`."""

import pytest

from tests.lab.shop import Shop, Vm
from tests.support.waiting import eventually
from thems_jobs.lab.first_day import change_platform

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

BOOT_S = 45  # `timeouts.boot_s`: a younger VM may still be booting


@pytest.fixture
def victim(shop: Shop) -> Vm:
    """A web server that has had time to boot."""
    change_platform(shop.layout, {"timeouts.boot_s": BOOT_S})
    vm = shop.tier("web")[-1]
    status = f"/nodes/{vm.node}/qemu/{vm.vmid}/status/current"
    eventually(lambda: shop.client.call("GET", status)["uptime"] > BOOT_S, f"{vm.name} has just started", 2 * BOOT_S)
    return vm


def test_the_standby_vm_replaces_a_frozen_web_server(shop: Shop, victim: Vm) -> None:
    platform = shop.with_ready(web=1)
    shop.run("warm-pool", "--yes", platform=platform)
    shop.fault(do="freeze", vm=victim.vmid, frozen=True)
    run = shop.run("scale", "--expire", "--yes", platform=platform)  # before the load balancers have noticed
    action, standby = next(step for step in run.steps if step[0] != "await-boot")
    assert action == "wake", run
    assert "clone" not in dict(run.steps)
    assert run.steps.index(("serve", standby)) < run.steps.index(("stop", victim.name))
    assert shop.vm(victim.name) is None
    shop.expect_settled(web=2)


def test_a_web_server_that_only_the_control_node_cannot_reach_is_left_alone(shop: Shop, victim: Vm) -> None:
    path = f"/nodes/{victim.node}/qemu/{victim.vmid}"
    rules = "table inet test { chain input { type filter hook input priority -9; tcp dport 22 drop; }; }"
    shop.client.run_in_guest(path, ["nft", rules])
    try:
        run = shop.start("scale", "--expire", "--dry-run").wait()
    finally:
        shop.client.run_in_guest(path, ["nft", "delete table inet test"])
    assert "it is unreachable" in run.output, run
    assert "hangs" not in run.output
