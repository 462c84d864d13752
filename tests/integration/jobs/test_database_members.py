"""Members joining and leaving the cluster. The fake databases speak the MySQL protocol.

A fake `ssh` plays `thems-galera`: it records each command and reports that the database is stopped. The proxies'
response is fixed.
"""

import json
import os
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.fact_builders import cluster_in, seeing
from tests.support.fake_galera import Galera
from tests.support.mysql_wire import Answer, Wires, open_wires
from tests.support.sample_database_tier import facts_with_databases, platform_with_databases
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.haproxy import Balancers
from thems_jobs.clients.mysql import Databases
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.core.facts import Facts, Phase, Unknown
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.roles.database.facts import Member
from thems_jobs.core.roles.database.members import NIL_UUID, get_cluster_config, has_no_sessions
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.errors import StepFailed, ThemsError, Transient
from thems_jobs.ops.clients import Clients, DatabaseClients
from thems_jobs.ops.roles import database, proxy

PLATFORM = platform_with_databases()
SSH = """#!/bin/sh
case "$*" in
*-O*) exit 0;;
*thems-balancer*) exec cat "$HERE/picture";;
esac
echo "$*" >> "$HERE/told"
case "$*" in
*"thems-galera backup"*) echo "all data"; exec cat "$HERE/note" >&2;;
*"thems-galera restore"*) cat > "$HERE/restored"; cp "$HERE/note" "$HERE/standing";;
esac
cat "$HERE/standing"
"""
STANDING = {"running": False, "uuid": "9311c7ed-e752-11f1-ab49-c28ae3f001b0", "seqno": 9, "view": "none"}
OURS = (13, "thems", "Query", "", "SELECT ID FROM information_schema.PROCESSLIST")


@dataclass
class World:
    """Fake members, and the commands that they received. After `leave`, the cluster size drops in all views."""

    folder: Path
    wires: Wires
    members: dict[str, Galera]
    falls_by: int = 1  # how much the cluster size drops when a member leaves
    backups: Backups | None = None
    facts: Facts = field(default_factory=lambda: facts_with_databases(PLATFORM))

    def __post_init__(self) -> None:
        machines = dict(self.facts.machines)
        for name, member in self.members.items():
            served = self.wires.serve(lambda text, m=member: self.answer(m, text), {"thems": "correct horse"})
            machines[name] = replace(machines[name], address=served.address)
        self.facts = replace(self.facts, machines=machines)
        self.rejected_before_leave = False

    def answer(self, member: Galera, text: str) -> Answer:
        if self.told("leave"):
            member.status["wsrep_cluster_size"] = str(member.size - self.falls_by)
        elif text.startswith("SET GLOBAL wsrep_reject_queries = 'ALL'"):
            self.rejected_before_leave = True
            member.sessions = [OURS]  # its health check fails, so the web servers close their sessions
        return member.answer(text)

    def told(self, command: str) -> list[str]:
        """Return the recorded command lines of this `thems-galera` subcommand."""
        path = self.folder / "told"
        lines = path.read_text().splitlines() if path.exists() else []
        return [line.partition("thems-galera ")[2] for line in lines if f"thems-galera {command}" in line]

    def clients(self) -> Clients:
        settings, unused = get_cluster_config(PLATFORM), dict[str, Any]()
        assert settings is not None
        files: dict[str, Any] = {"ca_file": self.wires.ca_file.name, "password_file": "password"}
        files["application"] = replace(settings.application, password_file="password")
        ssh = Ssh("thems", self.folder / "key", self.folder)
        ssh.trust_host_keys({machine.address: "ssh-ed25519 AAAA" for machine in self.facts.machines.values()})
        answering = Databases(replace(settings, **files), self.wires.folder)
        of_databases = DatabaseClients(answering, GaleraMachines(ssh), None, self.backups)
        return Clients(unused, ssh, Balancers(ssh), unused, unused, unused, SystemClock(), {}, of_databases)  # type: ignore[arg-type]

    def leaves(self, name: str) -> ThemsError | None:
        """Run the `leave` step. Return its error, or None."""
        try:
            database.leave(PLATFORM, self.clients(), self.facts, Step(Action.LEAVE, name))
        except ThemsError as error:
            return error
        return None

    def joins(self, name: str) -> str:
        """Run the `join` step, and return the donors passed to `thems-galera`."""
        database.join(PLATFORM, self.clients(), self.facts, Step(Action.JOIN, name))
        (told,) = self.told("join")
        return told.split("--donor ")[1].split("--members")[0].strip().strip("'")


@pytest.fixture(scope="module")
def wires(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Wires]:
    folder = tmp_path_factory.mktemp("members")
    (folder / "password").write_text("correct horse\n")
    with open_wires(folder) as wires:
        yield wires


@pytest.fixture
def world(tmp_path: Path, wires: Wires, monkeypatch: pytest.MonkeyPatch) -> World:
    """Three members; the first one is the writer, and the shop is connected to it alone."""
    ssh = tmp_path / "bin" / "ssh"
    ssh.parent.mkdir()
    ssh.write_text(SSH)
    ssh.chmod(0o755)
    (tmp_path / "key").write_text("a key")
    (tmp_path / "standing").write_text(json.dumps(STANDING))
    monkeypatch.setenv("PATH", f"{ssh.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("HERE", str(tmp_path))
    monkeypatch.setattr(database, "NEW_VIEW_S", 1.0)
    others = {f"shop-db-{number}": Galera(index=number - 1, sessions=[OURS]) for number in (2, 3)}
    return World(tmp_path, wires, {"shop-db-1": Galera(), **others})


def without(facts: Facts, *names: str) -> Facts:
    """Return the facts with these databases stopped."""
    cluster = cluster_in(facts)
    assert cluster is not None
    members = {name: Unknown("it is not running") if name in names else told for name, told in cluster.members.items()}
    return seeing(facts, cluster=replace(cluster, members=members))


def test_any_member_but_the_writer_may_be_a_donor(world: World) -> None:
    world.facts = without(facts_with_databases(PLATFORM, count=4), "shop-db-4")
    assert world.joins("shop-db-4") == "shop-db-2,shop-db-3"


def test_the_writer_is_the_donor_if_there_is_no_other(world: World) -> None:
    world.facts = without(facts_with_databases(PLATFORM), "shop-db-2", "shop-db-3")
    assert world.joins("shop-db-2") == ""


def of_releases(world: World, joining: str, *members: str) -> None:
    """Add an empty fourth node of version `joining`, and set the versions of the three members."""
    facts = without(facts_with_databases(PLATFORM, count=4), "shop-db-4")
    cluster = cluster_in(facts)
    assert cluster is not None
    told = dict(zip(("shop-db-1", "shop-db-2", "shop-db-3"), members, strict=True))
    versions = {
        name: replace(member, version=told[name]) if isinstance(member, Member) else member
        for name, member in cluster.members.items()
    }
    machines = {**facts.machines, **{name: world.facts.machines[name] for name in told}}  # with the fakes' addresses
    world.facts = seeing(facts, machines=machines, cluster=replace(cluster, members=versions))
    nothing = {**STANDING, "uuid": NIL_UUID, "seqno": -1, "version": joining}
    (world.folder / "standing").write_text(json.dumps(nothing))


def test_the_donor_has_the_same_version_even_if_it_is_the_writer(world: World) -> None:
    of_releases(world, "11.8.9-MariaDB", "10.11.19-MariaDB", "10.11.19-MariaDB", "11.8.3-MariaDB-log")
    assert world.joins("shop-db-4") == "shop-db-3"
    (world.folder / "told").unlink()
    of_releases(world, "11.8.9-MariaDB", "11.8.9-MariaDB", "10.11.19-MariaDB", "10.11.19-MariaDB")
    assert world.joins("shop-db-4") == "shop-db-1"


@pytest.mark.parametrize(
    ("joining", "members", "why"),
    [
        ("10.11.19-MariaDB", "11.8.9-MariaDB", "an older release cannot read a newer one's data"),
        ("11.8.9-MariaDB", "10.11.19-MariaDB", "it must be seeded from a backup, but none is configured"),
    ],
)
def test_a_joiner_is_not_started_if_no_donor_has_its_version(
    world: World, joining: str, members: str, why: str
) -> None:
    of_releases(world, joining, *[members] * 3)
    with pytest.raises(StepFailed, match=why) as refused:
        world.joins("shop-db-4")
    assert refused.value.reference == "database-version-mismatch"
    assert world.told("join") == []


def test_the_first_member_of_a_newer_version_is_seeded_from_a_backup(world: World) -> None:
    world.backups = Backups(Folder(world.folder / "backups"), "shop-db-", RetentionPolicy())
    seqno = int(world.members["shop-db-2"].status["wsrep_last_committed"])
    note = {**STANDING, "seqno": seqno, "version": "11.8.9", "member": "shop-db-2", "stopped": False}
    (world.folder / "note").write_text(json.dumps(note) + "\n")
    of_releases(world, "11.8.9-MariaDB", *["10.11.19-MariaDB"] * 3)
    before = world.facts
    outdated = {name: replace(machine, converged="an older one") for name, machine in before.machines.items()}
    world.facts = replace(before, machines=outdated)
    with pytest.raises(StepFailed, match="no member is configured to prepare one yet"):
        world.joins("shop-db-4")
    world.facts = before
    assert world.joins("shop-db-4") == "shop-db-2,shop-db-3"
    assert (world.folder / "restored").read_text() == "all data\n"
    asked = [line.split("thems-galera ")[1].split()[0] for line in (world.folder / "told").read_text().splitlines()]
    assert [word for word in asked if word != "show"] == ["backup", "restore", "join"]


def test_a_member_rejects_queries_before_it_is_stopped(world: World) -> None:
    assert world.leaves("shop-db-3") is None
    assert world.told("leave") == ["leave"]
    assert world.rejected_before_leave
    assert world.members["shop-db-2"].variables["wsrep_reject_queries"] == "NONE"


def test_behind_proxysql_a_node_that_never_served_sheds_its_readers_and_leaves(world: World) -> None:
    """A node that joins for the warm pool is never drained, but takes reads once it is synced."""
    assert PLATFORM.database
    assert PLATFORM.database.cluster
    cluster = replace(PLATFORM.database.cluster, proxy="proxysql")
    shop = ShopConfig("http://shop", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "releases")
    platform = replace(PLATFORM, shop=shop, database=replace(PLATFORM.database, cluster=cluster))
    machine, member = world.facts.machines["shop-db-3"], world.members["shop-db-3"]
    assert machine.stamp
    building = replace(machine, stamp=replace(machine.stamp, phase=Phase.BUILDING))
    facts = replace(world.facts, machines={**world.facts.machines, machine.name: building})
    member.sessions = [OURS, (14, "shop", "Sleep", "", None)]
    database.leave(platform, world.clients(), facts, Step(Action.LEAVE, machine.name))
    assert world.told("leave") == ["leave"]


@pytest.mark.parametrize("phase", [Phase.DRAINING, Phase.SERVING])
def test_undrain_accepts_queries_again_unless_an_operator_disabled_them(world: World, phase: Phase) -> None:
    name, cluster, facts = "shop-db-3", cluster_in(world.facts), world.facts
    assert cluster is not None
    servers = {n: {"address": "10.77.3.1:3306", "weight": 0, "state": "down", "connections": 0} for n in world.members}
    told = {"servers": servers, "list": servers, "generation": "", "holds": [], "haproxy": "running", "writer": ""}
    front = {"connections": 0, "requests": 0, "5xx": 0, "cut": 0}
    (world.folder / "picture").write_text(json.dumps({**told, "frontend": front}))
    machine, member = facts.machines[name], cluster.members[name]
    assert machine.stamp
    assert isinstance(member, Member)
    rejecting = replace(member, switches={**member.switches, "wsrep_reject_queries": "ALL"})
    stamped = replace(machine, stamp=replace(machine.stamp, phase=phase))
    world.facts = seeing(
        facts, machines={**facts.machines, name: stamped},
        cluster=replace(cluster, members={**cluster.members, name: rejecting}),
    )  # fmt: skip
    world.members[name].variables["wsrep_reject_queries"] = "ALL"
    proxy.update_backends(PLATFORM, world.clients(), world.facts, [Step(Action.UNDRAIN, name)], 100)
    switched_back = phase is Phase.DRAINING
    assert (world.members[name].variables["wsrep_reject_queries"] == "NONE") is switched_back


def change(world: World, names: Sequence[int], **status: str) -> None:
    for number in names:
        world.members[f"shop-db-{number}"].status |= status


@pytest.mark.parametrize(
    ("numbers", "status", "why"),
    [
        ([2], {"wsrep_cluster_status": "non-Primary"}, "shop-db-2 is non-Primary"),
        ([1], {"wsrep_cluster_conf_id": "8"}, "are not all in one view"),
        ([2], {"wsrep_cluster_state_uuid": "6c1d5a34-c9e1-11f0-9f5b-0242ac110002"}, "are not all in one view"),
        ([1], {"wsrep_cluster_size": "2"}, "are not all in one view"),
        ([1, 2, 3], {"wsrep_cluster_size": "5"}, "only 2 of the 4 others respond"),
    ],
)
def test_a_member_is_not_stopped_if_the_others_would_lose_quorum(
    world: World, numbers: list[int], status: dict[str, str], why: str
) -> None:
    change(world, numbers, **status)
    error = world.leaves("shop-db-3")
    assert isinstance(error, Transient)
    assert why in str(error)
    assert world.told("leave") == []
    assert not world.rejected_before_leave


def test_a_member_is_not_stopped_while_another_is_unreachable(world: World) -> None:
    address = world.wires.serve_openly(world.members["shop-db-1"].answer, {}).address  # no TLS, no accounts
    machines = world.facts.machines
    world.facts = replace(
        world.facts, machines={**machines, "shop-db-1": replace(machines["shop-db-1"], address=address)}
    )
    assert "shop-db-1 is unreachable" in str(world.leaves("shop-db-3"))
    assert world.told("leave") == []


def test_a_session_that_bypasses_the_proxies_keeps_a_member_from_being_stopped(world: World) -> None:
    world.members["shop-db-3"].sessions.append((21, "shop", "Sleep", "", None))
    assert "the shop is connected to it (1)" in str(world.leaves("shop-db-3"))
    assert world.told("leave") == []
    assert not world.rejected_before_leave


def test_the_cluster_size_is_compared_with_its_value_just_before_leaving(world: World) -> None:
    for member in world.members.values():  # a fourth member, not yet in the facts, is joining
        member.size = 4
        member.status["wsrep_cluster_size"] = "4"
    change(world, [1, 2, 3], wsrep_cluster_size="4")
    assert world.leaves("shop-db-3") is None


def test_a_cluster_size_that_drops_by_more_than_one_is_an_error(world: World) -> None:
    world.falls_by = 2
    error = world.leaves("shop-db-3")
    assert isinstance(error, StepFailed)
    assert error.reference == "galera-size"
    assert "there should be 2 members, but shop-db-1 counts 1, shop-db-2 counts 1" in str(error)


@pytest.mark.parametrize("inside", [True, False])
def test_a_node_that_never_finished_joining_may_or_may_not_count_in_the_size(world: World, inside: bool) -> None:
    world.falls_by = int(inside)
    world.facts = without(world.facts, "shop-db-3")
    size = 3 if inside else 2
    for member in world.members.values():
        member.size = size
    change(world, [1, 2], wsrep_cluster_size=str(size))
    world.facts = replace(
        world.facts,
        machines={
            **world.facts.machines,
            "shop-db-3": replace(world.facts.machines["shop-db-3"], address="127.0.0.1:1"),
        },
    )
    assert world.leaves("shop-db-3") is None
    assert not world.rejected_before_leave


def test_a_session_that_bypasses_the_proxies_counts_as_a_session(world: World) -> None:
    assert has_no_sessions(world.facts, "shop-db-3")
    cluster = cluster_in(world.facts)
    assert cluster is not None
    member = cluster.members["shop-db-3"]
    assert isinstance(member, Member)
    used = replace(cluster, members={**cluster.members, "shop-db-3": replace(member, connections=1)})
    assert not has_no_sessions(seeing(world.facts, cluster=used), "shop-db-3")


@pytest.mark.parametrize(("falls_by", "succeeds"), [(0, True), (1, True), (2, False)])
def test_a_joiner_may_arrive_while_another_member_leaves(world: World, falls_by: int, succeeds: bool) -> None:
    facts = without(facts_with_databases(PLATFORM, count=4), "shop-db-4")
    fourth = replace(facts.machines["shop-db-4"], joining=True)
    world.facts, world.falls_by = replace(facts, machines={**world.facts.machines, fourth.name: fourth}), falls_by
    assert (world.leaves("shop-db-3") is None) is succeeds
