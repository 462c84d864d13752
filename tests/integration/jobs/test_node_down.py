"""Proxmox node failures: a degraded node, a planned reboot, and scaling while a node is down.

The lost node has the record, the first templates and half of the VMs.

The VMs are simulated. tests/lab/test_node_down.py covers the same on lab VMs.
"""

import json
import os
import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.simulated_platforms import World, running
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root"),
    pytest.mark.timeout(600),
]
PROGRAM = Path(__file__).parents[2] / "support" / "fake_world.py"
FENCE_S = 1  # a real cluster takes two minutes
Degrade = Callable[[str, str], None]  # the node, and what it loses


class Running(World):
    """The simulated platform."""

    def run(self, *arguments: str, code: int = 0) -> dict[str, Any]:
        """Run thems-jobs with --yes, assert the exit code, and return its report."""
        return self.ask(*arguments, "--yes", code=code)

    def ask(self, *arguments: str, code: int = 0) -> dict[str, Any]:
        """Do the same for a command that changes nothing."""
        process = self.start(*arguments, "--json")
        output, error = process.communicate()
        assert process.returncode == code, f"{error[-6000:]} {output[-6000:]}"
        report: dict[str, Any] = json.loads(output)
        return report

    def about(self, node: str, code: int) -> dict[str, Any]:
        """Return the report of node-check, and assert the exit code."""
        return self.ask("node-check", node, code=code)

    def follow(self, commands: list[str]) -> None:
        """Run the suggested commands."""
        for command in commands:
            program, *arguments = shlex.split(command)
            assert program == "thems-jobs"
            self.run(*arguments)

    def balancer(self, node: str) -> str:
        """Return the name of the load balancer on a node. Placement varies between runs."""
        (name,) = [name for name in self.machines(node) if re.fullmatch(r"shop-balancer-\d+", name)]
        return name

    def machines(self, node: str) -> set[str]:
        """Return the names of the VMs that the cluster's file system has for a node."""
        files = (self.layout.state / "nodes" / node).glob("*.json")
        return {json.loads(file.read_text())["values"]["name"] for file in files}


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    """A web server, a load balancer and a template copy on each of two nodes. Every test restores this, except the
    last, which loses a node."""
    with running(Running, PROGRAM, tmp_path_factory.mktemp("shop")) as shop:
        shop.run("template", "build", "web")
        assert all("shop-web" in shop.machines(node) for node in ("pve1", "pve2")), "the template has no copy"
        shop.run("provision")
        yield shop


@pytest.fixture
def degrade(shop: Running) -> Iterator[Degrade]:
    """Degrade a node until the end of the test."""
    with ExitStack() as stack:

        def inject(node: str, lost: str) -> None:
            shop.control("half-node", node=node, lost=lost)
            stack.callback(shop.control, "half-node", node=node, lost=lost, back=True)

        yield inject


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("lost", "said"),
    [("storage", "sends no statistics"), ("api", "does not respond"), ("cluster", "is partitioned from the cluster")],
)
def test_vms_on_a_degraded_node_still_count_as_serving(shop: Running, degrade: Degrade, lost: str, said: str) -> None:
    """Half of the VMs are on pve2. Each state was observed on a real cluster, where the VMs kept running."""
    event = ("scale", "--tier", "web=4", "--event", "show", "--until", "2099-01-01T00:00Z", "--dry-run")
    degrade("pve2", lost)
    now = shop.ask("status")
    assert now["tiers"]["web"]["serving"] == now["tiers"]["balancer"]["serving"] == 2, now
    assert said in now["nodes"]["pve2"]
    assert not now["unmanaged_vms"]
    about = shop.about("pve1", code=4)
    assert said in json.dumps(about["missing"])
    plan = shop.ask(*event, code=4 if lost == "api" else 0)
    advice = json.dumps([now["refusals"], about, plan])
    assert "held by no VM" not in advice
    assert "remove the VM" not in advice
    if lost == "api":  # the load balancer on that node could not get the new backends
        assert f"({shop.balancer('pve2')})" in json.dumps(plan["refusals"])
        assert "Leave it alone" in advice
    else:
        made = [change["node"] for change in plan["plan"]["changes"] if change["kind"] == "create"]
        assert made == ["pve1", "pve1"], plan["plan"]


@pytest.mark.nightly
@pytest.mark.parametrize(
    "command",
    [
        "doctor", "provision --dry-run", "template build web --force --dry-run", "os-upgrade web --dry-run",
        "os-rollback web --dry-run", "warm-pool --dry-run", "scale --expire --yes",
    ],
)  # fmt: skip
def test_one_hung_node_is_not_taken_for_a_failure_of_the_api(shop: Running, degrade: Degrade, command: str) -> None:
    degrade("pve2", "api")
    process = shop.start(*command.split())
    said = " ".join(" ".join(process.communicate()).split())
    assert process.returncode not in (1, 2), said
    assert "Check the endpoints" not in said
    assert "too few serving" not in said


@pytest.mark.nightly
def test_an_event_is_scaled_for_while_no_node_sends_statistics(shop: Running, degrade: Degrade) -> None:
    """pvestatd is stopped on pve1. On pve2, the platform's own storage hangs."""
    event = ("--event", "grey", "--until", "2099-01-01T00:00Z")
    degrade("pve1", "statistics")
    degrade("pve2", "storage")
    report = shop.run("scale", "--tier", "web=4", *event, code=5)
    assert "no statistics from pve1, pve2" in json.dumps(report["warnings"])
    assert [change["node"] for change in report["plan"]["changes"] if change["kind"] == "create"] == ["pve1", "pve1"]
    assert shop.ask("status")["tiers"]["web"]["serving"] == 4
    shop.run("scale", "--end", "grey", code=5)
    assert shop.ask("status")["tiers"]["web"]["serving"] == 2


@pytest.mark.nightly
def test_a_node_is_rebooted_as_the_command_says(shop: Running) -> None:
    """The minimum is two web servers, and each node has one."""
    before = shop.about("pve2", code=4)
    assert [refusal["reference"] for refusal in before["refusals"]] == ["below-minimum"]
    shop.follow(before["first"])
    ready = shop.about("pve2", code=0)
    assert [machine["name"] for machine in ready["machines"]] == [shop.balancer("pve2")]
    shop.control("node", node="pve2", offline=True)
    waiting = shop.start("node-check", "pve2", "--wait", "--json")
    assert waiting.stderr is not None
    assert "node pve2: it is offline" in waiting.stderr.readline()
    shop.control("node", node="pve2", offline=False)
    output, error = waiting.communicate()
    assert waiting.returncode == 0, error
    shop.follow(json.loads(output)["later"])
    assert [name.rpartition("-")[0] for name in sorted(shop.machines("pve2")) if name[-1].isdigit()] == [
        "shop-balancer", "shop-web",
    ]  # fmt: skip
    assert shop.about("pve2", code=4)["whole"]
    unknown = shop.start("node-check", "pve9")
    assert "found 'pve9', expected one of pve1, pve2" in unknown.communicate()[1]
    assert unknown.returncode == 2


def test_an_event_is_scaled_for_while_a_node_is_down(shop: Running) -> None:
    lost = shop.machines("pve1")
    tiers = {name.rpartition("-")[0] for name in lost}
    assert "shop-record" in lost
    assert {"shop-web", "shop-balancer"} <= tiers, f"the node lacks a VM of each tier: {sorted(lost)}"
    shop.control("latencies", fence_s=FENCE_S)
    shop.control("node", node="pve1", offline=True)
    eventually(lambda: "shop-record" in shop.machines("pve2"), "HA does not move the record", 20)
    report = shop.run("scale", "--tier", "web=4", "--event", "show", "--until", "2099-01-01T00:00Z", code=5)
    made = {change["machine"] for change in report["plan"]["changes"] if change["kind"] == "create"}
    assert len(made) == 3, report["plan"]["changes"]
    assert made <= shop.machines("pve2")
    assert not made & lost, "the name would be a duplicate when the node returns"
    assert "is unreachable: node pve1 is offline" in json.dumps(report)
