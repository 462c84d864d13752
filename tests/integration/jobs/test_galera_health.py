"""The galera-health command against a simulated Proxmox API, three database nodes and two proxies."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from xml.etree import ElementTree as Xml

import pytest

from tests.support.simulated_platforms import World, running

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root"),
    pytest.mark.timeout(600),
]
PROGRAM = Path(__file__).parents[2] / "support" / "galera_world.py"


class Running(World):
    """The simulated platform."""

    def change(self, **order: Any) -> None:
        assert self.tell(**order) == "done\n"

    def start(self, *arguments: str) -> "subprocess.Popen[str]":
        return super().start("galera-health", *arguments)

    def health(self, *arguments: str) -> "subprocess.CompletedProcess[str]":
        process = self.start(*arguments)
        output, error = process.communicate()
        return subprocess.CompletedProcess(arguments, process.returncode, output, error)

    def closed(self, *arguments: str) -> list[str]:
        """Return the references of the closed gates, and assert that the exit code matches."""
        done = self.health("--json", *arguments)
        assert done.returncode in (0, 4), done.stdout[-2000:] + done.stderr[-2000:]
        refusals = json.loads(done.stdout)["refusals"]
        assert done.returncode == (4 if refusals else 0)
        return sorted({refusal["reference"] for refusal in refusals})


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    with running(Running, PROGRAM, tmp_path_factory.mktemp("world"), "haproxy") as world:
        yield world


def gates(folder: Path) -> dict[str, Xml.Element]:
    suite = Xml.parse(folder / "gates.xml").getroot()  # noqa: S314 - our own
    return {str(case.get("name")): case for case in suite}


def test_a_healthy_cluster_exits_0_and_lists_every_gate(world: Running, tmp_path: Path) -> None:
    done = world.health("--report-dir", str(tmp_path))
    assert done.returncode == 0, done.stdout + done.stderr
    last = " ".join(done.stdout.split()).rpartition("The database cluster")[2]
    assert last.startswith(" is healthy: 3 members, all conditions are met. However, its gcache holds only"), last
    assert any(line.startswith("synced") and line.count("✓ Synced (4)") == 3 for line in done.stdout.splitlines())
    cases = gates(tmp_path)
    assert cases["galera-views-differ"].find("failure") is None
    assert cases["galera-views-differ"].find("skipped") is None
    assert "correct horse" not in done.stdout + done.stderr + (tmp_path / "report.json").read_text()


def test_the_shares_of_the_reads_come_from_the_counters_of_the_members(world: Running) -> None:
    assert "database reads: too few to show" in world.health().stdout, "its own queries count as reads"
    world.change(member="shop-db-2", selects_s=1e6)
    try:
        said = " ".join(world.health().stdout.split())
    finally:
        world.change(member="shop-db-2", selects_s=0, flushed=True)
    assert "a second: shop-db-1 (writer) 0 %, shop-db-2 100 %, shop-db-3 0 %" in said
    assert "shop-db-3 takes no reads: " in said, "nothing listens on its health port here"


def test_an_unhealthy_cluster_exits_4_and_lists_every_problem(world: Running, tmp_path: Path) -> None:
    world.change(member="shop-db-2", variables={"wsrep_desync": "ON"})
    world.change(proxy="shop-proxy-2", writer="shop-db-3", holds=["10.77.0.20"])
    try:
        assert world.closed() == ["galera-maintenance", "proxies-disagree", "vip-holder"]
        done = world.health("--report-dir", str(tmp_path))
        assert "✗ wsrep_desync ON" in done.stdout
        assert sum(case.find("failure") is not None for case in gates(tmp_path).values()) == 3
    finally:
        world.change(member="shop-db-2", variables={"wsrep_desync": "OFF"})
        world.change(proxy="shop-proxy-2", writer="shop-db-1", holds=[])
    assert world.closed() == []


def test_a_split_brain_that_looks_healthy_from_each_side_is_refused(world: Running) -> None:
    world.change(member="shop-db-3", status={"wsrep_cluster_conf_id": "9", "wsrep_cluster_size": "1"})
    try:
        assert world.closed() == ["galera-size", "galera-views-differ"]
    finally:
        world.change(member="shop-db-3", status={"wsrep_cluster_conf_id": "7", "wsrep_cluster_size": "3"})


def test_a_failed_check_during_another_run_does_not_wait_for_the_lock(world: Running) -> None:
    world.change(lease="provision")
    try:
        done = world.health("--for", "restart", "shop-db-1")
    finally:
        world.change(lease=None)
    assert (done.returncode, "1 gate is closed" in done.stdout, "anna" in done.stdout) == (4, True, False), done.stdout


def test_an_unreachable_proxy_closes_the_gate(world: Running) -> None:
    world.change(proxy="shop-proxy-2", code=1)
    try:
        assert world.closed() == ["proxy-unreachable"]
    finally:
        world.change(proxy="shop-proxy-2", code=0)


@pytest.mark.nightly
def test_a_planned_operation_is_checked_and_its_rejoin_is_predicted(world: Running) -> None:
    done = world.health("--for", "restart", "shop-db-3", "--json")
    told = json.loads(done.stdout)
    assert (done.returncode, told["plan"]["rejoin"]["by"]) == (0, "IST")
    assert world.closed("--for", "restart", "shop-db-1") == ["galera-writer"]
    assert world.closed("--for", "remove", "shop-db-3") == ["galera-majority"]
    assert world.closed("--for", "add", "shop-db-4", "--target", "5") == []
    assert world.closed("--for", "upgrade", "shop-db-3", "--outage", "36000") == ["galera-outage-needs-sst"]
    assert world.closed("--for", "upgrade", "shop-db-3", "--outage", "36000", "--accept-sst") == []
    assert world.health("--for", "remove", "shop-web-1").returncode == 2


def test_parameters_can_come_in_a_file(world: Running, tmp_path: Path) -> None:
    path = tmp_path / "parameters.json"
    path.write_text(json.dumps({"for": ["restart", "shop-db-3"], "outage": 36000}))
    assert world.closed("--parameters", str(path)) == ["galera-outage-needs-sst"]


def test_watch_reports_each_observation_and_exits_with_the_last_verdict(world: Running) -> None:
    watch = world.start("--watch", "--json")
    assert watch.stdout is not None
    try:
        assert json.loads(watch.stdout.readline())["safe"] is True
        world.change(member="shop-db-2", status={"wsrep_ready": "OFF"})
        seen = next(told for line in watch.stdout if not (told := json.loads(line))["safe"])
        assert [refusal["reference"] for refusal in seen["refusals"]] == ["galera-not-ready"]
        watch.send_signal(signal.SIGINT)
        assert watch.wait(30) == 4
    finally:
        world.change(member="shop-db-2", status={"wsrep_ready": "ON"})
        watch.kill()
        watch.communicate()


def test_with_proxysql_the_admin_interfaces_and_ip_addresses_are_queried(tmp_path: Path) -> None:
    with running(Running, PROGRAM, tmp_path, "proxysql") as world:
        assert world.closed() == []
        assert world.closed("--for", "restart", "shop-db-1") == ["galera-writer"]
        world.change(proxy="shop-proxy-2", holds=["10.77.0.20"])
        world.change(member="shop-db-3", variables={"wsrep_desync": "ON"})
        assert world.closed() == ["galera-maintenance", "proxies-disagree", "vip-holder"]
        world.change(member="shop-db-3", variables={"wsrep_desync": "OFF"})
        world.change(proxy="shop-proxy-2", code=1, holds=[])
        assert world.closed() == ["proxy-unreachable"], "the VIP holder is unknown"
