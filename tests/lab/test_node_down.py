"""A node dies that has the record, the templates, a balancer and a web machine: an event is scaled for all the same."""

from pathlib import Path

import pytest

from tests.lab.real_lab import run_lab
from tests.lab.shop import PROVISION, RECORD, Shop, Visitors, later
from tests.support.platform_files import without_database
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1200)]

FENCE_S = 3  # a real cluster takes two minutes
UP = ("scale", "--tier", "web=3", "--event", "test", "--until", later(4), "--yes")


def power(shop: Shop, node: str, *off: str) -> None:
    """Take a node's power away, or with --off give it back, as an operator rehearses it."""
    done = run_lab("fault", "node-down", node, *off, "--dir", shop.layout.directory)
    assert done.returncode == 0, done.stderr


@pytest.fixture
def as_provisioned(shop: Shop) -> Path:
    """Return a platform file that declares only the tiers that there are."""
    path = shop.layout.platform.with_name("without-database.yaml")
    path.write_text(without_database())
    return path


def test_a_node_dies_and_an_event_is_scaled_for_all_the_same(shop: Shop, as_provisioned: Path) -> None:
    shop.fault(do="latencies", fence_s=FENCE_S)
    vms = shop.vms()
    node = next(vm.node for vm in vms if vm.vmid == RECORD)
    lost = {vm.name for vm in vms if vm.node == node and vm.status == "running"}
    assert {name.rpartition("-")[0] for name in lost} == {"shop-balancer", "shop-web"}, "machines are not spread"
    asked = shop.run("node", node, platform=as_provisioned, exit_code=4)
    assert f"The platform is whole, but do not reboot {node} yet." in asked.said, "two web machines must always serve"
    visitors = Visitors.enter(shop, count=4, slow=0)
    power(shop, node)
    try:
        eventually(lambda: any(vm.vmid == RECORD for vm in shop.vms()), "HA does not move the record", 60)
        run = shop.run(*UP, exit_code=5)  # it says what is out of reach
        made = {change["machine"] for change in run.report["plan"]["changes"] if change["kind"] == "make"}
        assert len(made) == 2, run
        assert not made & lost, "a machine that comes back with its node would meet its double"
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
    """Machines start with their node. Its balancer has missed the new machines, until provision tells it of them."""
    waiting = shop.start("node", node, "--wait", platform=as_provisioned)
    waiting.until_said("it gets less than its share")
    shop.run(*PROVISION)
    assert waiting.wait().code == 0, waiting
    shop.expect_settled(web=3)
    shop.run("scale", "--end", "test", "--yes")
    shop.expect_settled(web=2)
