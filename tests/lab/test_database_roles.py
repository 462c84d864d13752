"""The Ansible roles of the database tier on lab VMs: three members behind two proxies, under faults."""

import json
import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pymysql
import pytest

from tests.lab.database_cluster import JOIN_S, NIL_UUID, DatabaseCluster
from tests.lab.real_lab import Lab, Machine
from tests.lab.shop import Shop
from tests.support.waiting import eventually
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.clients.galera_machines import GaleraMachines
from thems_jobs.clients.mysql import Databases
from thems_jobs.core.roles.database.facts import Backup, Member
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.lab import faults
from thems_jobs.netns import use_network

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

SUSPECTED_S = 5  # Galera's evs.suspect_timeout
NOTICED_S = 20
STARTED = "systemctl show --value --property InvocationID mariadb"
CERTIFICATE = "openssl x509 -in /etc/mysql/thems/certificate.pem -noout -serial"


@pytest.fixture(scope="module")
def made(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseCluster]:
    """Three members and two proxies, from templates that were built as an operator builds them."""
    shop = Shop(lab.layout, lab.client, tmp_path_factory.mktemp("templates"))
    shop.run("template", "build", "db", "proxy", "--yes")
    cluster = DatabaseCluster.make(lab, tmp_path_factory.mktemp("run"), members=3, proxies=2)
    with use_network(lab.layout.netns):
        cluster.converge_all()
        cluster.begin()
    yield cluster
    cluster.remove()


@pytest.fixture
def cluster(made: DatabaseCluster, lab: Lab) -> Iterator[DatabaseCluster]:
    with use_network(lab.layout.netns):
        yield made


def test_converge_is_idempotent(cluster: DatabaseCluster) -> None:
    cluster.converge_all()
    for log in sorted(cluster.logs.glob("ansible-converge-*.log"), key=lambda path: path.stat().st_mtime)[-2:]:
        text = log.read_text()
        assert "changed=0" in text, text
        assert "changed=1" not in text, text
        assert max(map(int, re.findall(r" ok=(\d+)", text))) <= 10, text  # tasks that are not skipped


def test_all_members_report_the_same_state(cluster: DatabaseCluster) -> None:
    told = [cluster.galera(machine, "show") for machine in cluster.members]
    assert len({(t["uuid"], t["running"]) for t in told}) == 1, told
    assert [t["view"] for t in told] == ["bootstrapped", "member", "member"]
    assert all(cluster.size(machine) == 3 for machine in cluster.members)
    assert all(t["data"] > 50 * 2**20 and "MariaDB" in t["version"] for t in told), told
    assert len(eventually(cluster.holders, "no proxy holds the VIP", 15)) == 1


def test_members_and_the_shop_use_tls(cluster: DatabaseCluster) -> None:
    assert "ssl://" in cluster.does(cluster.members[1], "journalctl --unit mariadb | grep 'listening at'")
    assert "Using openssl" in cluster.does(cluster.members[1], "journalctl | grep WSREP_SST")
    for machine in cluster.members:  # signed by the CA, for the node's own IP address
        cluster.does(
            machine,
            f"cd /etc/mysql/thems && openssl verify -CAfile ca.pem -verify_ip {machine.address} certificate.pem"
            ' && test $(stat -c %a key.pem) = 640 && test "$(stat -c %a accounts.sql backup.cnf | uniq)" = 600',
        )
    with cluster.connect() as connection, connection.cursor() as cursor:
        cursor.execute("SHOW STATUS LIKE 'Ssl_cipher'")
        assert cursor.fetchall()[0][1].startswith("TLS_")
    with pytest.raises(pymysql.OperationalError, match="Access denied"):  # the jobs' user requires TLS
        pymysql.connect(
            host=cluster.members[0].address, user="thems", ssl_disabled=True,
            password=cluster.lab.layout.database_passwords[0].read_text().strip(),
        )  # fmt: skip


def test_a_new_certificate_is_loaded_without_a_restart(cluster: DatabaseCluster) -> None:
    member = cluster.members[2]
    started, old = (cluster.does(member, command) for command in (STARTED, CERTIFICATE))
    cluster.does(member, "rm /etc/mysql/thems/certificate.pem")
    cluster.converge_all()
    new = cluster.does(member, CERTIFICATE)
    assert new != old
    for port in ("4567", "3306 -starttls mysql"):  # the replication port and the client port
        shown = f"openssl s_client -connect {member.address}:{port} < /dev/null | openssl x509 -noout -serial"
        assert cluster.does(member, shown) == new
    assert cluster.does(member, STARTED) == started


def test_a_new_version_of_the_role_causes_no_failover(cluster: DatabaseCluster) -> None:
    """On a busy VM, clustercheck can take longer to start than the proxies wait."""
    writer, slow = cluster.members[0], "/run/systemd/system/clustercheck.service.d"
    cluster.does(writer, "echo earlier > /etc/thems-baked")
    cluster.converge("db", [writer])  # this fixture has other peers than its template, which changes the unit
    eventually(lambda: all(view["writer"] == writer.name for view in cluster.views()), "another writer", NOTICED_S)
    cluster.does(writer, f"mkdir {slow} && printf '[Service]\\nExecStartPre=sleep 4\\n' > {slow}/slow.conf")
    cluster.does(writer, "echo | tee -a /usr/local/sbin/clustercheck /etc/systemd/system/thems-binlog.service")
    cluster.does(writer, "echo earlier > /etc/thems-baked")
    try:
        with cluster.connect() as connection:
            cluster.converge("db", [writer])
            eventually(lambda: cluster.synced(writer), "clustercheck does not respond", NOTICED_S)
            connection.ping(reconnect=False)
    finally:
        cluster.does(writer, f"rm -r {slow} && systemctl daemon-reload")


def test_the_jobs_account_can_do_what_the_jobs_do_and_no_more(cluster: DatabaseCluster) -> None:
    with cluster.connect(cluster.members[2].address, "thems") as connection, connection.cursor() as cursor:
        cursor.execute("SHOW GLOBAL STATUS LIKE 'wsrep_local_state'")
        cursor.execute("SELECT COUNT(*) FROM information_schema.PROCESSLIST")
        cursor.execute("SELECT SUM(FILE_SIZE) FROM information_schema.INNODB_SYS_TABLESPACES")
        with pytest.raises(pymysql.OperationalError, match="denied"):
            cursor.execute("CREATE DATABASE elsewhere")


def test_backups_by_any_user_are_detected_by_their_lock(cluster: DatabaseCluster) -> None:
    third, settings = cluster.members[2], get_cluster_config(cluster.platform)
    assert settings is not None
    databases = Databases(settings, cluster.lab.layout.platform.parent)

    def busy() -> tuple[str, ...] | None:
        seen = databases.fetch_members({third.name: third.address}, 0.5)[third.name]
        assert isinstance(seen, Member), seen
        return seen.busy

    assert busy() == ()
    with ThreadPoolExecutor(1) as pool:  # as mariadb-backup of root: an idle session
        idle = pool.submit(cluster.does, third, "(echo 'BACKUP STAGE START;'; sleep 8) | mariadb")
        eventually(lambda: busy() == ("backup (by root, MDL_BACKUP_START)",), "not seen", 6)
        idle.result()
    eventually(lambda: busy() == (), "still seen", 5)
    login = "mariadb --defaults-extra-file=/etc/mysql/thems/backup.cnf"
    assert cluster.does(third, f"{login} -BNe 'SELECT CURRENT_USER()'").strip() == "thems_backup@localhost"
    with ThreadPoolExecutor(1) as pool:
        idle = pool.submit(cluster.does, third, f"sleep 8 | {login}")
        eventually(lambda: busy() == ("SST or full backup, by thems_backup",), "not seen", 6)
        idle.result()


def test_a_switchover_takes_less_than_two_seconds(cluster: DatabaseCluster) -> None:
    first, second, third = cluster.members
    with cluster.orders() as orders:
        cluster.apply([second, first, third])
        orders.wait_for_more()
    print(f"hand-over: {orders.longest_gap_s:.2f} s without an acknowledged order")
    assert orders.longest_gap_s < 2
    assert len(orders.refused) <= 4 * 2  # each session is closed once, after the grace period
    for machine in cluster.members:
        orders.expect_all_at(machine)
    for view in cluster.views():
        assert (view["writer"], view["servers"][first.name]["connections"]) == (second.name, 0)
    cluster.serve(cluster.members)


def test_a_member_is_drained_leaves_and_comes_back_by_ist(cluster: DatabaseCluster) -> None:
    first, second, third = cluster.members
    with cluster.orders() as orders:
        with cluster.connect(third.address, "thems") as connection, connection.cursor() as cursor:
            cursor.execute("SET GLOBAL wsrep_reject_queries = ALL")
        eventually(lambda: "reject" in cluster.check(third), "clustercheck does not report it", 5)
        eventually(lambda: {v["servers"][third.name]["state"] for v in cluster.views()} == {"down"}, "up", 10)
        cluster.apply(cluster.members, drained=[third])
        before = cluster.galera(third, "leave")
        assert (before["running"], before["view"], before["recovered"]) == (False, "none", False)
        assert before["seqno"] > 0
        assert cluster.size(first) == 2  # a clean stop is detected at once
        orders.wait_for_more()
        seconds = cluster.join(third, [first, second], donor=second)
    print(f"leave and rejoin: {orders.longest_gap_s:.2f} s without an acknowledged order; synced after {seconds:.1f} s")
    assert orders.longest_gap_s < SUSPECTED_S  # no timeout applies to a clean leave
    assert not orders.refused
    assert re.search(r"Receiving IST: \d+ writesets", cluster.journal(third))  # IST, not SST
    orders.expect_all_at(third)
    cluster.serve(cluster.members)


def test_a_killed_reader_costs_no_order_and_comes_back_by_itself(cluster: DatabaseCluster) -> None:
    third = cluster.members[2]
    process = "systemctl show --property MainPID --value mariadb"
    before = cluster.does(third, process)
    with cluster.orders() as orders:
        cluster.does(third, "pkill --signal KILL mariadbd")
        eventually(lambda: cluster.does(third, process) not in (before, "0\n"), "not started again", NOTICED_S)
        eventually(lambda: cluster.size(cluster.members[0]) == 3 and cluster.synced(third), "not back", 60)
    print(f"reader killed: {orders.longest_gap_s:.2f} s without an acknowledged order")
    assert not orders.refused
    orders.expect_all_at(third)


def test_a_killed_writer_is_replaced_without_losing_an_order(cluster: DatabaseCluster) -> None:
    first, *others = cluster.members
    with cluster.orders() as orders:
        cluster.does(first, "pkill --signal KILL mariadbd")
        orders.wait_for_more()
        for machine in others:
            orders.expect_all_at(machine)
        eventually(lambda: cluster.synced(first), "it does not rejoin", NOTICED_S + JOIN_S)
        cluster.expect_writer(first)  # it is the first in order
    print(f"writer killed: {orders.longest_gap_s:.2f} s without an acknowledged order")
    for machine in cluster.members:
        orders.expect_all_at(machine)
    for view in cluster.views():
        assert sum(server["connections"] > 0 for server in view["servers"].values()) <= 1, view


def test_an_empty_node_gets_an_sst_from_a_reader(cluster: DatabaseCluster) -> None:
    first, second, third = cluster.members
    with cluster.orders() as orders:
        cluster.galera(third, "leave")
        cluster.does(third, "find /var/lib/mysql -mindepth 1 -delete")
        assert cluster.galera(third, "show")["uuid"] == NIL_UUID
        seconds = cluster.join(third, [first, second], donor=second)
    print(f"SST: {seconds:.1f} s; {orders.longest_gap_s:.2f} s without an acknowledged order")
    assert not re.search(r"Receiving IST: \d+ writesets", cluster.journal(third))
    assert f"({second.name})(SYNCED) as donor" in cluster.journal(third)
    assert orders.longest_gap_s < SUSPECTED_S
    assert not orders.refused
    orders.expect_all_at(third)
    cluster.serve(cluster.members)


def test_a_member_comes_back_by_itself_when_those_that_it_joined_are_gone(cluster: DatabaseCluster) -> None:
    first, second, third = cluster.members
    cluster.galera(third, "leave")
    cluster.join(third, [first], donor=first)  # it knows only one member
    cluster.galera(first, "leave")  # as in a replacement
    cluster.does(third, "systemctl restart mariadb")  # as at boot, without a member list
    eventually(lambda: cluster.synced(third), "it finds no member", 60)
    assert (cluster.size(second), cluster.size(third)) == (2, 2)
    cluster.join(first, [second, third], donor=third)
    cluster.serve(cluster.members)


def test_an_empty_vm_waits_for_a_reader_and_leaves_the_writer_alone(cluster: DatabaseCluster) -> None:
    first, second, third = cluster.members
    donors = "/etc/mysql/mariadb.conf.d/91-thems-donors.cnf"
    cluster.galera(third, "leave")
    cluster.does(third, "find /var/lib/mysql -mindepth 1 -delete")
    cluster.does(second, "mariadb -e 'SET GLOBAL wsrep_desync = ON'")
    addresses = cluster.addresses([first, second])
    cluster.galera(third, "join", "--donor", second.name, "--members", addresses)
    eventually(lambda: "impossible to select State Transfer donor" in cluster.journal(third), "it does not wait", 40)
    cluster.does(second, "mariadb -e 'SET GLOBAL wsrep_desync = OFF'")
    eventually(lambda: cluster.synced(third), "it goes on waiting", 60)
    assert f"({second.name})(SYNCED) as donor" in cluster.journal(third)
    cluster.does(third, f"test ! -e {donors}")  # a later start accepts any donor
    # If all its donors are gone, the start fails, and the next one uses any donor.
    cluster.galera(third, "leave")
    cluster.does(third, "find /var/lib/mysql -mindepth 1 -delete")
    cluster.galera(third, "join", "--donor", "shop-db-99", "--members", addresses)
    eventually(lambda: cluster.synced(third), "a donor that is gone is waited for", 90)
    cluster.serve(cluster.members)


def test_no_second_cluster_can_be_bootstrapped(cluster: DatabaseCluster) -> None:
    first, second, third = cluster.members
    all_of_them = cluster.addresses(cluster.members)
    running = cluster.galera(second, "show")
    error = cluster.galera(second, "join", "--members", first.address, code=9)["error"]
    assert error == "the database is running"
    position = cluster.galera(third, "leave")
    for uuid, seqno, why in (
        (NIL_UUID, "-1", "cannot create a new cluster"),
        (running["uuid"], str(position["seqno"] - 1), "its last transaction is"),
        (running["uuid"], str(position["seqno"]), "a member is running at"),
    ):
        told = cluster.galera(third, "bootstrap", "--uuid", uuid, "--seqno", seqno, "--absent", all_of_them, code=9)
        assert why in told["error"], told
    assert cluster.galera(third, "show") == position
    cluster.does(third, "echo _WSREP_NEW_CLUSTER=--wsrep-new-cluster > /run/mariadb-wsrep-new-cluster")  # after a kill
    assert cluster.galera(third, "forbid-bootstrap")["safe_to_bootstrap"] is False
    cluster.does(third, "test ! -e /run/mariadb-wsrep-new-cluster")
    by_hand = "/etc/mysql/mariadb.conf.d/99-by-hand.cnf"  # as in Percona's package
    cluster.does(third, f"printf '[mysqld]\\nwsrep_cluster_address=gcomm://\\n' > {by_hand}")
    assert "found wsrep_cluster_address=" in cluster.galera(third, "join", "--members", all_of_them, code=9)["error"]
    cluster.does(third, "systemctl start mariadb", code=1)  # systemd cannot start it either
    cluster.does(third, f"rm {by_hand} && systemctl reset-failed mariadb")
    cluster.join(third, [first, second], donor=second)
    assert cluster.size(first) == 3
    cluster.serve(cluster.members)


def test_after_a_full_outage_nodes_report_their_position_and_wait(cluster: DatabaseCluster) -> None:
    first, second, third = cluster.members
    with cluster.orders() as orders:
        cluster.galera(third, "leave")  # so it is behind
        orders.wait_for_more()
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda m: cluster.does(m, "systemctl kill --signal KILL mariadb"), (first, second)))
        orders.done.set()
    for machine in (first, second):  # they restarted and found no member; stop them
        cluster.galera(machine, "leave")
    told = {machine.name: cluster.galera(machine, "show") for machine in cluster.members}
    assert len({t["uuid"] for t in told.values()}) == 1, told
    assert told[third.name]["seqno"] < min(told[first.name]["seqno"], told[second.name]["seqno"]), told
    ahead = max((first, second), key=lambda machine: told[machine.name]["seqno"])
    others = [machine for machine in cluster.members if machine is not ahead]
    for machine in others:
        cluster.galera(machine, "forbid-bootstrap")
    cluster.galera(
        ahead, "bootstrap", "--uuid", told[ahead.name]["uuid"], "--seqno", str(told[ahead.name]["seqno"]),
        "--absent", cluster.addresses(others),
    )  # fmt: skip
    for number, machine in enumerate(others):
        cluster.join(machine, [ahead, *others[:number]], donor=ahead)
    cluster.serve(cluster.members)
    for machine in cluster.members:
        orders.expect_all_at(machine)


def test_a_backup_of_a_reader_is_restored_into_an_empty_vm(made: DatabaseCluster, lab: Lab, tmp_path: Path) -> None:
    cluster, third = made, made.members[2]
    (empty,) = cluster.new("db", ["shop-db-9"])
    with use_network(lab.layout.netns):
        with cluster.orders() as orders:
            copied = len(orders.acknowledged)
            saved = copy_of(cluster, third, tmp_path)
            took = json.loads(Path(saved.path.replace(".tar.gz", ".json")).read_text())
        gap = orders.longest_gap_s
        print(f"backup: {took['bytes'] >> 20} MiB in {took['seconds']} s, {gap:.2f} s without an acknowledged order")
        assert not orders.refused
        cluster.does(third, "test ! -e /var/lib/mysql-thems-backup")
        eventually(lambda: cluster.synced(third), "it does not serve again", 20)
        assert restore(cluster, third, saved, code=9)["error"] == "the database is running"
        cluster.converge("db", [empty])
        restored = restore(cluster, empty, saved)
        assert restored["uuid"] not in (NIL_UUID, saved.uuid), "a restore starts a new history"
        assert restored["seqno"] == saved.seqno
        begin_alone(cluster, empty, restored)
        with cluster.connect(empty.address) as connection, connection.cursor() as cursor:
            cursor.execute("SELECT session, number FROM orders WHERE run = %s", (orders.run,))
            assert {(session, number) for _, session, number in orders.acknowledged[:copied]} <= set(cursor.fetchall())
            cursor.execute("SELECT session, number FROM orders ORDER BY run, session, number")
            before = cursor.fetchall()
        cluster.galera(empty, "leave")
        again = restore(cluster, empty, saved, code=9)
        assert "has data of cluster" in again["error"]
        # A cold backup: the files of a stopped database.
        stopped = copy_of(cluster, empty, tmp_path, stopped=True)
        cluster.does(empty, "find /var/lib/mysql -mindepth 1 -delete")
        restored = restore(cluster, empty, stopped)
        assert restored["uuid"] not in (NIL_UUID, stopped.uuid)
        assert restored["seqno"] == stopped.seqno
        begin_alone(cluster, empty, restored)
        with cluster.connect(empty.address) as connection, connection.cursor() as cursor:
            cursor.execute("SELECT session, number FROM orders ORDER BY run, session, number")
            assert cursor.fetchall() == before
        cluster.galera(empty, "leave")
    lab.remove(empty)


def copy_of(cluster: DatabaseCluster, machine: Machine, folder: Path, stopped: bool = False) -> Backup:
    """Back up a node into a directory, as the jobs do."""
    programs = GaleraMachines(cluster.ssh)
    return Backups(Folder(folder), "shop-db-", RetentionPolicy()).save(
        machine.name, lambda: programs.start_backup(machine.address, stopped)
    )


def restore(cluster: DatabaseCluster, machine: Machine, saved: Backup, code: int = 0) -> dict[str, Any]:
    """Restore a backup on a node manually; return the JSON output."""
    command = ["ssh", *cluster.ssh.options, f"thems@{machine.address}", "--", "sudo", "thems-galera", "restore"]
    with Path(saved.path).open("rb") as file:
        done = subprocess.run(command, stdin=file, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code, (done.returncode, done.stdout, done.stderr)
    told: dict[str, Any] = json.loads(done.stdout)
    return told


def begin_alone(cluster: DatabaseCluster, machine: Machine, restored: dict[str, Any]) -> None:
    """Bootstrap a separate cluster from a restored node."""
    position = ("--uuid", restored["uuid"], "--seqno", str(restored["seqno"]))
    cluster.galera(machine, "bootstrap", *position, "--absent", machine.address)


def the_holder(cluster: DatabaseCluster) -> Machine:
    """Wait until exactly one proxy holds the VIP, and return it."""
    eventually(lambda: len(cluster.holders()) == 1, "no single holder", 20)
    (name,) = cluster.holders()
    return next(proxy for proxy in cluster.proxies if proxy.name == name)


@pytest.mark.parametrize("how", ["cut off", "haproxy killed", "without power"])
def test_the_vip_and_the_orders_survive_a_proxy_failure(made: DatabaseCluster, lab: Lab, how: str) -> None:
    control = lab.layout.control
    with use_network(lab.layout.netns):
        made.serve(made.members)
        proxy = the_holder(made)
        with made.orders() as orders:
            if how == "haproxy killed":
                made.does(proxy, "pkill --signal KILL --exact haproxy")
            elif how == "cut off":
                faults.send_control_command(control, {"do": "cut", "vm": proxy.vmid, "cut": True})
            else:
                faults.send_control_command(control, {"do": "kill", "vm": proxy.vmid})
            orders.wait_for_more()
            if how == "cut off":
                faults.send_control_command(control, {"do": "cut", "vm": proxy.vmid, "cut": False})
    print(f"proxy {how}: {orders.longest_gap_s:.2f} s without an acknowledged order, {len(orders.refused)} refused")
    if how == "without power":
        eventually(lambda: proxy.status() == "stopped", "it still runs", 20)
        proxy.boot()
    with use_network(lab.layout.netns):
        for machine in made.members:
            orders.expect_all_at(machine)
        made.expect_writer(made.members[0], [machine.name for machine in made.members])
        the_holder(made)


def test_a_proxy_without_a_writer_loses_the_vip_to_one_that_has_one(cluster: DatabaseCluster) -> None:
    cluster.serve(cluster.members)
    holder = the_holder(cluster)
    (other,) = (proxy for proxy in cluster.proxies if proxy is not holder)
    with cluster.orders() as orders:
        cluster.apply([], at=[holder])  # an empty backend list
        eventually(lambda: cluster.holders() == [other.name], "the VIP does not move", 20)
        orders.wait_for_more()
    print(f"proxy without a writer: {orders.longest_gap_s:.2f} s without an acknowledged order")
    orders.expect_all_at(cluster.members[0])
    cluster.apply([], at=[other])
    eventually(lambda: says_no_writer(cluster, other), f"{other.name} thinks that it has a writer", 10)
    for _ in range(15):  # together, these polls take longer than a failover
        assert cluster.holders() == [other.name], "the VIP moved although no proxy has a writer"
    cluster.serve(cluster.members)
    the_holder(cluster)


def says_no_writer(cluster: DatabaseCluster, proxy: Machine) -> bool:
    """Return whether keepalived's last priority change on a proxy was for a missing writer."""
    said = cluster.does(proxy, "journalctl --unit keepalived --output cat | grep 'effective priority' | tail -1")
    return "from 100 to 50" in said
