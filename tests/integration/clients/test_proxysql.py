"""ProxySQL's admin interface over the real protocol: reading its state, changing it, and persistence."""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from tests.support.fake_galera import Galera
from tests.support.fake_proxysql import BACKUP, OFFLINE, READER, WRITER, ProxySqlServer, write_file
from tests.support.mysql_wire import Served, Wires, open_wires
from thems_jobs.clients.mysql import ProxySql, proxysql
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Proxy
from thems_jobs.core.schema.database import Application, DatabaseCluster
from thems_jobs.errors import StepFailed, Transient, Unreachable
from thems_jobs.ops.roles.proxy import require_other_members

pytestmark = pytest.mark.python313

ADDRESSES = {f"shop-db-{n}": f"10.77.3.{10 + n}" for n in (1, 2, 3)}
NAMES = {f"{address}:3306": name for name, address in ADDRESSES.items()}
ROOM = 380  # database connections available to the shop


@pytest.fixture(scope="module")
def wires(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Wires]:
    folder = tmp_path_factory.mktemp("proxysql")
    (folder / "password").write_text("open sesame\n")
    write_file(folder / "old.cnf", "open sesame", repeats=True)
    write_file(folder / "new.cnf", "open sesame")
    with open_wires(folder) as wires:
        yield wires


@pytest.fixture
def members() -> dict[str, Galera]:
    return {address: Galera(index=n, flavour="percona") for n, address in enumerate(NAMES)}


class Pair:
    """Two proxies in front of the same members, and the client for them."""

    def __init__(self, wires: Wires, members: dict[str, Galera]) -> None:
        self.servers = [ProxySqlServer(members, file=wires.folder / "old.cnf") for _ in range(2)]
        for server in self.servers:
            server.fill(NAMES)
        self.served: list[Served] = [wires.serve(server.answer, server.accounts) for server in self.servers]
        self.hosts = {f"shop-proxy-{n + 1}": one.address for n, one in enumerate(self.served)}
        settings = DatabaseCluster(
            "db", "proxy", "10.77.0.20", 78, wires.ca_file.name, "none", "password",
            Application("shop", "shop", "password"), flavour="percona", proxy="proxysql",
            proxysql_password_file="password",
        )  # fmt: skip
        self.folder = wires.folder
        self.client = ProxySql(settings, wires.folder, ROOM)

    def show(self) -> dict[str, Proxy]:
        seen = self.client.fetch_states(self.hosts, ADDRESSES)
        assert all(isinstance(view, Proxy) for view in seen.values()), seen
        return {name: view for name, view in seen.items() if isinstance(view, Proxy)}


@pytest.fixture
def pair(wires: Wires, members: dict[str, Galera]) -> Pair:
    return Pair(wires, members)


def test_every_proxy_reports_its_version(pair: Pair) -> None:
    assert {view.proxysql_version for view in pair.show().values()} == {"2.7.2"}


def test_every_proxy_shows_writer_members_and_sessions(pair: Pair) -> None:
    pair.servers[0].used["10.77.3.11:3306"] = 17
    views = pair.show()
    assert {view.writer for view in views.values()} == {"shop-db-1"}
    assert {name: seen.status for name, seen in views["shop-proxy-1"].backends.items()} == dict.fromkeys(
        ADDRESSES, "up"
    )
    assert views["shop-proxy-1"].backends["shop-db-1"].connections == 17
    assert views["shop-proxy-2"].backends["shop-db-1"].connections == 0
    assert len({view.generation for view in views.values()}) == 1


def test_a_switchover_applies_to_both_proxies_and_survives_a_restart(pair: Pair) -> None:
    pair.client.switch_over(pair.hosts, ADDRESSES, "shop-db-3")
    for server in pair.servers:
        assert (WRITER, "shop-db-3", "ONLINE") in server.servers()
        server.restart()
        server.look()
        assert [line[1] for line in server.servers() if (line[0], line[2]) == (WRITER, "ONLINE")] == ["shop-db-3"]
    assert {view.writer for view in pair.show().values()} == {"shop-db-3"}


@pytest.mark.parametrize("writer", ["shop-db-3", "shop-db-2"])
def test_a_switchover_under_load_loses_nothing_and_leaves_one_writer(pair: Pair, writer: str) -> None:
    """Also to a lower IP address, and with sessions that cannot be moved: no stale row wins by its weight."""
    for server in pair.servers:
        server.visitors = 5
        server.held = {7: "10.77.3.11:3306", 8: "10.77.3.13:3306"}
        server.look()
    for name in (writer, "shop-db-1", writer, "shop-db-1"):
        pair.client.switch_over(pair.hosts, ADDRESSES, name)
        for server in pair.servers:
            server.look()
            assert server.writers() == [name]
            assert server.cut == []


def test_a_write_is_not_retried_when_its_member_fails(pair: Pair, members: dict[str, Galera]) -> None:
    """By default, ProxySQL retries it, which books stock twice. The client disables that permanently."""
    new = ProxySqlServer(members, file=pair.folder / "new.cnf")
    new.fill(NAMES)
    pair.client.set_backends(pair.hosts, ADDRESSES)
    for server in (*pair.servers, new):
        server.restart()
        server.visitors = 5
        server.look()
    members["10.77.3.11:3306"].status["wsrep_cluster_status"] = "non-Primary"
    for server in (*pair.servers, new):
        server.look()
        assert server.writers() == ["shop-db-2"]
        assert server.made == [1] * 5


def test_members_are_added_and_removed_on_both_proxies(pair: Pair, members: dict[str, Galera]) -> None:
    members["10.77.3.14:3306"] = Galera(index=3, flavour="percona")
    more = {**ADDRESSES, "shop-db-4": "10.77.3.14"}
    pair.client.set_backends(pair.hosts, more)
    seen = pair.client.fetch_states(pair.hosts, more)
    assert all(isinstance(view, Proxy) and set(view.backends) == set(more) for view in seen.values())
    fewer = {name: address for name, address in ADDRESSES.items() if name != "shop-db-2"}
    pair.client.set_backends(pair.hosts, fewer)
    for server in pair.servers:
        assert "shop-db-2" not in {comment for layer in ("", "runtime_", "disk.")
                                   for _, comment, _ in server.servers(layer)}  # fmt: skip


def test_the_same_change_again_changes_nothing(pair: Pair) -> None:
    pair.client.set_backends(pair.hosts, ADDRESSES)
    before = [server.servers("disk.") for server in pair.servers]
    generations = {name: view.generation for name, view in pair.show().items()}
    pair.client.set_backends(pair.hosts, ADDRESSES, generations)
    assert [server.servers("disk.") for server in pair.servers] == before
    assert {name: view.generation for name, view in pair.show().items()} == generations


def test_offline_soft_is_reverted_so_the_member_s_own_switch_drains(pair: Pair, members: dict[str, Galera]) -> None:
    """This is why draining never relies on OFFLINE_SOFT alone."""
    server = pair.servers[0]
    server.answer("UPDATE mysql_servers SET status = 'OFFLINE_SOFT' WHERE hostname = '10.77.3.12'")
    server.answer("LOAD MYSQL SERVERS TO RUNTIME")
    server.look()
    assert pair.show()["shop-proxy-1"].backends["shop-db-2"].status == "up"
    members["10.77.3.12:3306"].variables["pxc_maint_mode"] = "MAINTENANCE"
    for one in pair.servers:
        one.look()
    assert {view.backends["shop-db-2"].status for view in pair.show().values()} == {"down"}
    assert [line for line in server.servers() if line[1] == "shop-db-2"] == [
        (WRITER, "shop-db-2", "SHUNNED"), (READER, "shop-db-2", "SHUNNED"), (OFFLINE, "shop-db-2", "ONLINE"),
    ]  # fmt: skip


def test_what_an_operator_set_for_a_server_stays_also_when_it_becomes_the_writer(pair: Pair) -> None:
    server = pair.servers[0]
    server.answer("UPDATE mysql_servers SET max_latency_ms = 77, use_ssl = 0 WHERE hostname = '10.77.3.12'")
    pair.client.switch_over(pair.hosts, ADDRESSES, "shop-db-2")
    pair.client.switch_over(pair.hosts, ADDRESSES, "shop-db-1")
    columns = (
        "SELECT DISTINCT max_latency_ms, use_ssl, max_connections FROM {}mysql_servers WHERE hostname = '10.77.3.12'"
    )
    for layer in ("", "runtime_", "disk."):
        assert server.answer(columns.format(layer))[0] == [("77", "1", str(ROOM))], layer


def test_new_members_use_tls_so_that_the_monitor_can_log_in(pair: Pair, members: dict[str, Galera]) -> None:
    members["10.77.3.14:3306"] = Galera(index=3, flavour="percona")
    more = {**ADDRESSES, "shop-db-4": "10.77.3.14"}
    pair.client.set_backends(pair.hosts, more)
    for view in pair.client.fetch_states(pair.hosts, more).values():
        assert isinstance(view, Proxy)
        assert view.backends["shop-db-4"].status == "up"


def test_the_clients_own_change_is_not_a_concurrent_change(pair: Pair) -> None:
    """Facts may be older than what this run has just written."""
    before = {name: view.generation for name, view in pair.show().items()}
    fewer = {name: address for name, address in ADDRESSES.items() if name != "shop-db-3"}
    pair.client.set_backends(pair.hosts, fewer, before)
    pair.client.set_backends(pair.hosts, ADDRESSES, before)
    assert set(pair.show()["shop-proxy-1"].backends) == set(ADDRESSES)


def test_a_proxy_is_ready_when_login_works_and_it_has_its_hostgroups(pair: Pair) -> None:
    name, address = next(iter(pair.hosts.items()))
    with pytest.raises(Transient, match="retries queries"):
        pair.client.check(name, address)
    pair.servers[0].file = pair.folder / "new.cnf"
    pair.servers[0].answer("LOAD MYSQL VARIABLES FROM CONFIG")
    pair.servers[0].answer("LOAD MYSQL VARIABLES TO RUNTIME")
    pair.client.check(name, address)
    assert "PROXYSQL RELOAD TLS" in pair.servers[0].asked
    pair.servers[0].answer("DELETE FROM runtime_mysql_galera_hostgroups")
    with pytest.raises(Transient, match="0 sets of Galera hostgroups"):
        pair.client.check(name, address)
    pair.served[0].trouble.refuse = True
    with pytest.raises(Transient, match="admin interface"):
        pair.client.check(name, address)


def test_where_offline_soft_persists_it_is_shown_as_drained(pair: Pair) -> None:
    server = pair.servers[1]
    server.flips_back = False
    server.answer("UPDATE mysql_servers SET status = 'OFFLINE_SOFT' WHERE hostname = '10.77.3.12'")
    server.answer("LOAD MYSQL SERVERS TO RUNTIME")
    assert pair.show()["shop-proxy-2"].backends["shop-db-2"].status == "drained"


def test_a_member_that_fails_is_down_and_the_next_one_writes(pair: Pair, members: dict[str, Galera]) -> None:
    members["10.77.3.11:3306"].status["wsrep_local_state"] = "1"
    for server in pair.servers:
        server.look()
    views = pair.show()
    assert {(view.writer, view.backends["shop-db-1"].status) for view in views.values()} == {("shop-db-2", "down")}
    assert (READER, "shop-db-3", "ONLINE") in pair.servers[0].servers()
    assert (BACKUP, "shop-db-3", "ONLINE") in pair.servers[0].servers()


def test_members_that_get_writes_besides_the_writer_are_reported(pair: Pair) -> None:
    """Sessions that cannot be moved stay on the old writer until they are closed there."""
    pair.servers[0].held = {7: "10.77.3.11:3306"}
    pair.client.switch_over(pair.hosts, ADDRESSES, "shop-db-2")
    assert [view.besides for view in pair.show().values()] == [("shop-db-1",), ()]


def test_a_proxy_that_a_restart_would_change_is_reported(pair: Pair) -> None:
    pair.client.set_backends(pair.hosts, ADDRESSES)
    assert {view.wrong for view in pair.show().values()} == {""}
    for statement in (
        "DELETE FROM disk.mysql_servers",
        "DELETE FROM disk.mysql_servers WHERE hostname = '10.77.3.12'",
        "UPDATE disk.mysql_servers SET weight = 5000 WHERE hostname = '10.77.3.12'",
    ):
        pair.servers[1].answer(statement)
        assert [view.wrong for view in pair.show().values()] == ["", "a restart would change its backend list"]
        pair.client.set_backends(pair.hosts, ADDRESSES)
        assert {view.wrong for view in pair.show().values()} == {""}


def test_passwords_that_differ_from_the_files_are_reported(pair: Pair) -> None:
    pair.client.set_backends(pair.hosts, ADDRESSES)
    server = pair.servers[0]
    # The mysql_native_password hash of "open sesame", as versions before 2.6 show it.
    server.answer("UPDATE runtime_mysql_users SET password = '*06E3FDB83F907DC2FC3C80EFFD687ACB55F8BCBC'")
    assert pair.show()["shop-proxy-1"].wrong == ""
    server.answer("UPDATE runtime_mysql_users SET password = 'of last year'")
    assert "shop's database password" in pair.show()["shop-proxy-1"].wrong
    server.answer(
        "UPDATE runtime_global_variables SET variable_value = '' WHERE variable_name LIKE '%monitor_password'"
    )
    assert "jobs' database password" in pair.show()["shop-proxy-1"].wrong


def test_the_last_serving_member_is_not_drained(pair: Pair, members: dict[str, Galera]) -> None:
    require_other_members(pair.show(), frozenset({"shop-db-1"}))
    for address in ("10.77.3.12:3306", "10.77.3.13:3306"):
        members[address].variables["wsrep_desync"] = "ON"
    pair.servers[1].look()
    with pytest.raises(Transient, match="no member left"):
        require_other_members(pair.show(), frozenset({"shop-db-1"}))


def test_an_unknown_backend_is_named_by_its_comment(pair: Pair, members: dict[str, Galera]) -> None:
    members["10.9.9.9:3306"] = Galera()
    pair.servers[0].answer(
        "INSERT INTO mysql_servers (hostgroup_id, hostname, comment) VALUES (12, '10.9.9.9', 'test')"
    )
    pair.servers[0].answer("LOAD MYSQL SERVERS TO RUNTIME")
    assert "test" in pair.show()["shop-proxy-1"].backends
    pair.client.set_backends(pair.hosts, ADDRESSES)
    assert "test" not in pair.show()["shop-proxy-1"].backends


def test_a_backend_list_that_changed_concurrently_is_left_alone(pair: Pair) -> None:
    generations = {name: view.generation for name, view in pair.show().items()}
    pair.servers[1].answer("UPDATE mysql_servers SET weight = 5 WHERE hostname = '10.77.3.12'")
    before = [server.servers("") for server in pair.servers]
    with pytest.raises(Transient, match="changed concurrently"):
        pair.client.set_backends(pair.hosts, {"shop-db-1": ADDRESSES["shop-db-1"]}, generations)
    assert [server.servers("") for server in pair.servers] == before


def test_while_one_proxy_is_unreachable_nothing_is_changed_anywhere(pair: Pair) -> None:
    pair.served[1].trouble.refuse = True
    with pytest.raises(Unreachable, match="shop-proxy-2"):
        pair.client.switch_over(pair.hosts, ADDRESSES, "shop-db-3")
    assert {line[1] for line in pair.servers[0].servers("") if line[0] == WRITER} == {"shop-db-1"}
    assert isinstance(pair.client.fetch_states(pair.hosts, ADDRESSES)["shop-proxy-2"], Unknown)


def test_a_proxy_that_does_not_switch_over_is_a_failure(
    pair: Pair, members: dict[str, Galera], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Writes cannot go to a member that ProxySQL's monitor finds unhealthy, whatever the weights."""
    monkeypatch.setattr(proxysql, "FOLLOW_S", 0.5)
    members["10.77.3.13:3306"].variables["wsrep_desync"] = "ON"
    with pytest.raises(StepFailed, match=r"writer shop-db-1.*expected writer shop-db-3"):
        pair.client.switch_over(pair.hosts, ADDRESSES, "shop-db-3")


def test_a_proxy_without_galera_hostgroups_is_unknown(pair: Pair) -> None:
    pair.servers[0].answer("DELETE FROM runtime_mysql_galera_hostgroups")
    seen = pair.client.fetch_states(pair.hosts, ADDRESSES)["shop-proxy-1"]
    assert isinstance(seen, Unknown)
    assert "0 sets of Galera hostgroups" in seen.reason


@pytest.mark.parametrize(
    "trouble", [{"cut_after": 2500}, {"nonsense": b"220 mail ESMTP\r\n"}, {"refuse": True}], ids=str
)
def test_a_proxy_with_a_broken_connection_is_unknown(pair: Pair, trouble: dict[str, Any]) -> None:
    for name, value in trouble.items():
        setattr(pair.served[0].trouble, name, value)
    seen = pair.client.fetch_states(pair.hosts, ADDRESSES)
    assert [isinstance(view, Unknown) for view in seen.values()] == [True, False]


def test_a_wrong_admin_password_is_unknown(pair: Pair, wires: Wires) -> None:
    (wires.folder / "wrong").write_text("close sesame")
    settings = DatabaseCluster(
        "db", "proxy", "10.77.0.20", 78, wires.ca_file.name, "none", "password",
        Application("shop", "shop", "password"), proxy="proxysql", proxysql_password_file="wrong",
    )  # fmt: skip
    seen = ProxySql(replace(settings, flavour="percona"), wires.folder, ROOM).fetch_states(pair.hosts, ADDRESSES)
    assert all(isinstance(view, Unknown) and "Access denied" in view.reason for view in seen.values())
