"""Scaling for an event still works after the node with the record, the templates and two VMs has failed."""

from pathlib import Path

import pytest

from tests.lab.real_lab import run_lab
from tests.lab.shop import PROVISION, RECORD, Shop, Visitors, later
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1200)]

FENCE_S = 3  # a real cluster takes two minutes
UP = ("scale", "--tier", "web=3", "--event", "test", "--until", later(4), "--yes")


def power(shop: Shop, node: str, *off: str) -> None:
    """Power a node off, or on again with --off, using `thems-jobs lab fault`."""
    done = run_lab("fault", "node-down", node, *off, "--dir", shop.layout.directory)
    assert done.returncode == 0, done.stderr


@pytest.fixture
def as_provisioned(shop: Shop) -> Path:
    """Return a platform file that declares only the provisioned tiers."""
    return shop.platform_with(dict.fromkeys(("database", "shop", "tiers.db", "tiers.proxy")))


def test_scaling_for_an_event_works_while_a_node_is_down(shop: Shop, as_provisioned: Path) -> None:
    shop.fault(do="latencies", fence_s=FENCE_S)
    vms = shop.vms()
    node = min({vm.node for vm in shop.tier("web")} & {vm.node for vm in shop.tier("balancer")})
    home = next(vm.node for vm in vms if vm.vmid == RECORD)
    if node != home:
        shop.client.await_task(shop.client.call("POST", f"/nodes/{home}/qemu/{RECORD}/migrate", target=node))
    lost = {vm.name for vm in vms if vm.node == node and vm.status == "running"}
    assert {name.rpartition("-")[0] for name in lost} == {"shop-balancer", "shop-web"}, "VMs are not spread"
    asked = shop.run("node-check", node, platform=as_provisioned, exit_code=4)
    assert f"All VMs are healthy, but do not reboot {node} yet." in asked.said, "two web servers must always serve"
    visitors = Visitors.enter(shop, count=4, slow=0)
    power(shop, node)
    try:
        eventually(lambda: any(vm.vmid == RECORD for vm in shop.vms()), "HA does not move the record", 60)
        run = shop.run(*UP, exit_code=5)  # it warns about the unreachable VMs
        made = {change["machine"] for change in run.report["plan"]["changes"] if change["kind"] == "create"}
        assert len(made) == 2, run
        assert not made & lost, "the name would be a duplicate when the node returns"
        serving = {vm.name for vm in shop.tier("web") if "phase-serving" in vm.tags and vm.status == "running"}
        assert serving > made, run
        assert len(serving) == 3
        (balancer,) = shop.tier("balancer")
        assert {name for name, server in shop.table(balancer)["servers"].items() if server["state"] == "up"} == serving
        before = visitors.seen()["requests"]
        eventually(lambda: visitors.seen()["requests"] > before + 20, "visitors are not served", 20)
    finally:
        power(shop, node, "--off")
        visitors.leave()
    _await_whole(shop, node, as_provisioned)


def _await_whole(shop: Shop, node: str, as_provisioned: Path) -> None:
    """Wait for recovery. The node's load balancer lacks the new backends until `provision` adds them."""
    waiting = shop.start("node-check", node, "--wait", platform=as_provisioned)
    waiting.until_said("its weight is too low")
    shop.run(*PROVISION)
    assert waiting.wait().code == 0, waiting
    shop.expect_settled(web=3)
    shop.run("scale", "--end", "test", "--yes")
    shop.expect_settled(web=2)
