"""The jobs on a simulated Percona XtraDB Cluster behind two ProxySQL instances.

The fake ProxySQL has the real one's pitfalls: changes need LOAD and SAVE, members change hostgroups with a delay,
OFFLINE_SOFT is reset, and a member is unhealthy if the monitor cannot log in.
"""

import json
import os
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.fake_galera import UUID
from tests.support.sample_backups import flip_bit, pack_backup, send_backup
from tests.support.simulated_platforms import World, running
from tests.support.waiting import eventually
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.core.roles.database.retention import RetentionPolicy

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root"),
    pytest.mark.timeout(600),
]
PROGRAM = Path(__file__).parents[2] / "support" / "database_world.py"
CHANGED = (0, 5)  # 5: no backup is taken before members leave, because none is configured
SLOW_HANDSHAKES = pytest.mark.load_sensitive(
    reason="on an overloaded host, the fake members miss the timeout of the TLS handshake"
)


class Running(World):
    """The simulated platform."""

    def order(self, **order: Any) -> dict[str, Any]:
        """Send a command to the platform and return its state."""
        told: dict[str, Any] = json.loads(self.tell(**order))
        return told

    def start(self, *arguments: str) -> "subprocess.Popen[str]":
        return super().start(*arguments, "--json", "--yes")

    def run(self, *arguments: str) -> dict[str, Any]:
        """Run thems-jobs, assert success, and return its report."""
        process = self.start(*arguments)
        output, error = process.communicate()
        report: dict[str, Any] = json.loads(output or "{}")
        assert process.returncode in CHANGED, f"{error[-6000:]} {report.get('refusals', output)}"
        return report

    def about(self, node: str) -> dict[str, Any]:
        """Return the report of node-check for a Proxmox node."""
        output, error = World.start(self, "node-check", node, "--json").communicate()
        assert output, error[-6000:]
        found: dict[str, Any] = json.loads(output)
        return found

    def expect_tables(self, proxies: list[str], members: list[str]) -> None:
        """Assert that every proxy has these members in every layer, and that all agree on one writer."""
        seen = self.order()
        names = [f"shop-db-{address.rpartition('.')[2].removeprefix('1')}" for address in members]
        assert seen["members"] == members
        assert seen["tables"] == {proxy: dict.fromkeys(("", "runtime_", "disk."), names) for proxy in proxies}
        writers = list(seen["writers"].values())
        assert writers == [writers[0]] * len(proxies)
        assert len(writers[0]) == 1
        assert set(seen["switches"].values()) == {"DISABLED"}


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    """A newly provisioned tier: three members behind two proxies."""
    with running(Running, PROGRAM, tmp_path_factory.mktemp("world")) as world:
        world.run("provision")
        yield world


PAIR = ["10.77.4.11", "10.77.4.12"]
THREE = [f"10.77.3.{number}" for number in (11, 12, 13)]
FIVE = [*THREE, "10.77.3.14", "10.77.3.15"]


@SLOW_HANDSHAKES  # in its fixture
def test_the_tier_is_provisioned_and_a_second_run_has_no_steps(world: Running) -> None:
    world.expect_tables(PAIR, THREE)
    assert world.run("provision", "db", "proxy")["steps"] == []


def test_a_damaged_backup_is_refused_while_all_members_still_run(world: Running, tmp_path: Path) -> None:
    document, platform = yaml.safe_load(world.layout.platform.read_text()), world.layout.directory / "backed-up.yaml"
    document["database"]["cluster"]["backup"] = {"folder": str(tmp_path)}
    platform.write_text(yaml.safe_dump(document))
    content = send_backup(pack_backup(UUID, 41), member="shop-db-3", uuid=UUID, seqno=41, stopped=False, version="8.4")
    saved = Backups(Folder(tmp_path), "shop-db-", RetentionPolicy()).save("shop-db-3", content)
    assert not world.run("restore", saved.name, "--platform", str(platform), "--dry-run")["refusals"]
    Path(saved.path).write_bytes(flip_bit(Path(saved.path).read_bytes(), 150_000))
    process = world.start("restore", saved.name, "--platform", str(platform))
    report = json.loads(process.communicate()[0])
    assert (process.returncode, report["steps"]) == (4, [])
    assert [one["reference"] for one in report["refusals"]] == ["backup-unreadable"]
    world.expect_tables(PAIR, THREE)


@SLOW_HANDSHAKES
def test_each_node_may_be_rebooted_if_it_has_one_member(world: Running) -> None:
    """This platform has only one web server and one load balancer, so those tiers may object."""
    for node in ("pve1", "pve2", "pve3"):
        found = world.about(node)
        assert found["missing"] == []
        assert {refusal["subject"] for refusal in found["refusals"]} <= {"tier web", "tier balancer"}
        work = {machine["name"]: machine["work"] for machine in found["machines"]}
        assert len([name for name in work if "-db-" in name]) == 1, work


def test_proxies_that_disagree_converge_on_the_active_writer(world: Running) -> None:
    weight = "UPDATE mysql_servers SET weight = 5000 WHERE hostname = '10.77.3.12'"
    for statement in (weight, "LOAD MYSQL SERVERS TO RUNTIME", "SAVE MYSQL SERVERS TO DISK"):
        world.order(change=[PAIR[0], statement])
    ask = partial(world.order, change=[PAIR[0], "SELECT 1"])  # the fake's monitor runs only after a statement
    eventually(lambda: len({*map(tuple, ask()["writers"].values())}) == 2, "their writers do not differ", 10)
    used = world.order()["writers"][world.order()["holder"]]
    steps = {step["key"] for step in world.run("provision", "proxy")["steps"]}
    assert f"undrain {used[0]}" in steps
    world.expect_tables(PAIR, THREE)


def test_a_misconfigured_proxy_is_repaired_before_its_next_restart(world: Running) -> None:
    """Its disk layer has no servers, query retries are on, and an old monitor password makes all members unhealthy."""
    for layer in ("", "runtime_", "disk."):
        for name, value in (("query_retries_on_failure", "1"), ("monitor_password", "of last year")):
            row = f"('mysql-{name}', '{value}')"
            world.order(change=[PAIR[1], f"REPLACE INTO {layer}global_variables VALUES {row}"])  # noqa: S608
    world.order(change=[PAIR[1], "DELETE FROM disk.mysql_servers"])
    steps = {step["key"] for step in world.run("provision", "proxy")["steps"]}
    assert {"converge shop-proxy-2", "serve shop-proxy-2"} <= steps
    world.expect_tables(PAIR, THREE)
    assert world.run("provision", "db", "proxy")["steps"] == []


def test_scaling_out_and_in_terminates_no_session(world: Running) -> None:
    """Also if a run is killed just after it put a member into maintenance mode: the next run takes over."""
    world.run("scale", "--tier", "db=5", "--event", "show", "--until", "2099-01-01T00:00Z")
    world.expect_tables(PAIR, FIVE)
    first = world.start("scale", "--end", "show")
    eventually(lambda: "MAINTENANCE" in world.order()["switches"].values(), "no member enters maintenance mode", 60)
    first.kill()
    first.communicate()
    assert world.order()["members"] == FIVE
    world.run("scale", "--end", "show")
    world.expect_tables(PAIR, THREE)
    assert world.order()["cut"] == []


@pytest.mark.nightly
def test_the_writer_is_replaced_without_terminating_sessions(world: Running) -> None:
    writer = world.order()["writers"][PAIR[0]][0]
    report = world.run("provision", "db", "--replace", writer)
    assert [step["outcome"] for step in report["steps"] if step["key"] == f"leave {writer}"] == ["ok"]
    seen = world.order()
    assert writer not in {name for table in seen["tables"].values() for names in table.values() for name in names}
    assert len(seen["members"]) == 3
    assert seen["cut"] == []


def test_a_dead_member_is_replaced(world: Running) -> None:
    dead = world.order()["members"][-1]
    world.order(kill=dead)
    name = f"shop-db-{dead[-1]}"
    missing = world.about("pve1")["missing"]
    assert [(refusal["subject"], name in refusal["measured"]) for refusal in missing] == [("tier db", True)]
    world.run("provision", "db", "--replace", name)
    assert len(world.order()["members"]) == 3


@pytest.mark.nightly
def test_the_vip_fails_over_before_its_proxy_is_replaced(world: Running) -> None:
    holder = world.order()["holder"]
    name = f"shop-proxy-{holder[-1]}"
    world.run("provision", "proxy", "--replace", name)
    seen = eventually(lambda: (told := world.order())["holder"] != holder and told, "the VIP does not move", 30)
    assert seen
    assert len(seen["tables"]) == 2
    assert holder not in seen["tables"]
    first, second = seen["tables"].values()
    assert first == second
    assert len(first["disk."]) == 3
    first, second = seen["writers"].values()
    assert first == second
