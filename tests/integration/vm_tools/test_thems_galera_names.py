"""Names in the shop's database are untrusted: `prove`, `replay` and `export` with a real server."""

# ruff: noqa: S608

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.integration.vm_tools.test_thems_binlog import create_temporary_vm, pack_data
from tests.integration.vm_tools.test_thems_galera_backups import Machine
from tests.support.binlog_archiver import PREFIX, save_backup, write_script
from tests.support.binlog_servers import BinlogServer, run_server
from tests.support.sample_database_tier import PLATFORM
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.core.roles.database import orders
from thems_jobs.core.roles.database.replay import Target
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.errors import Refused
from thems_jobs.ops.binlog_archive import prepare_replay
from thems_vm.database.galera.standalone import check_tables, run_sql

pytestmark = [pytest.mark.timeout(900), pytest.mark.skipif(os.geteuid() != 0, reason="thems-galera runs as root")]

NAMES = ("back`tick", "two words", 'it\'s "ours"', "semi;colon", "a\ttab", "slash\\", "100%s", "żółć 表", "--help")
PROGRAMS = ("mariadbd", "mariadb", "mariadb-binlog", "mariadb-dump")


@pytest.fixture(scope="module", params=["mariadb", pytest.param("percona", marks=pytest.mark.nightly)])
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BinlogServer]:
    with run_server(request.param, tmp_path_factory.mktemp(request.param)) as server:
        server.run(*(f"CREATE TABLE {quote_name(name)} (id INT PRIMARY KEY)" for name in NAMES))
        server.run("CREATE TABLE `1e1thems_orders` (id INT PRIMARY KEY, cents INT, placed_at DATETIME)")
        server.run("INSERT INTO `1e1thems_orders` VALUES (41, 100, NOW())")
        yield server


@pytest.fixture(scope="module")
def backup(server: BinlogServer) -> bytes:
    return pack_data(server)


@pytest.fixture
def machine(server: BinlogServer) -> Iterator[Machine]:
    """A temporary VM. MariaDB's programs run as `mysql`, which cannot enter pytest's directories or MySQL's."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)
        is_mariadb = server.programs["flavour"] == "mariadb"
        machine = create_temporary_vm(server, Path(folder), "mysql" if is_mariadb else "root")
        (machine.folder / "users").touch()
        (machine.folder / "users").chmod(0o666)
        for name in PROGRAMS:
            note = f'[ "$1" = --version ] || echo {name} "$(id -un)" >> "$HERE/users"'
            write_script(machine.folder / "bin" / name, f'{note}; exec {shutil.which(name)} "$@"')
        yield machine


def test_tables_with_any_name_are_replayed_checked_and_exported(
    server: BinlogServer, backup: bytes, machine: Machine, tmp_path: Path
) -> None:
    archiver = server.create_archiver(tmp_path / "shop-db-1")
    server.run(*(f"INSERT INTO {quote_name(name)} VALUES (7)" for name in NAMES))
    (segment,) = archiver.flush()
    machine.run("load", given=backup)
    queries = ["--query=DELETE FROM shop.`1e1thems_orders`"]  # as a view's function might
    queries += [f"--query={query}" for query in orders.build_summary_queries("shop")]
    result = machine.run("replay", *queries, given=(archiver.spool / segment.name).read_bytes())[1]
    assert (result["bad"], result["rows"][-1]) == ([], "1\t41\n")  # type: ignore[index]
    assert "no table two;" in str(machine.run("export", "shop", "two", code=9)[1])

    server.run(*(f"DROP TABLE {quote_name(name)}" for name in NAMES))
    client = [server.programs["client"], "--no-defaults", "-uroot", "-S", f"{server.home}/socket", "shop"]
    subprocess.run(client, input=machine.run("export", "--", "shop", *NAMES)[0], check=True)
    assert [server.query(f"SELECT id FROM shop.{quote_name(name)}") for name in NAMES] == [[(7,)]] * len(NAMES)
    replayed = machine.run("backup", "--replayed")[0]
    proved = machine.run("prove", given=replayed)[1]
    assert (proved["bad"], proved["tables"]) == ([], result["tables"])
    machine.run("load", given=replayed)  # the replay's own account must be gone, or it could not be created again
    assert machine.run("replay", "--empty")[1]["bad"] == []
    if server.programs["flavour"] == "mariadb":
        assert {*(machine.folder / "users").read_text().splitlines()} == {f"{name} mysql" for name in PROGRAMS}


def test_more_tables_than_fit_on_a_command_line_are_checked(server: BinlogServer) -> None:
    client = [server.programs["client"], "--no-defaults", "-uroot", "-S", f"{server.home}/socket"]
    assert run_sql(client, "CHECK TABLE shop.`1e1thems_orders`;\n" * 5000).count("\tOK\n") == 5000


def test_a_name_with_a_line_break_is_checked_but_not_replayed(server: BinlogServer, tmp_path: Path) -> None:
    archiver = server.create_archiver(tmp_path / "shop-db-1")
    backups = Backups(Folder(tmp_path / "backups"), "shop-db-", RetentionPolicy(), binlog_prefix=PREFIX)
    save_backup(backups, server.uuid, server.fetch_gtid(), (datetime.now(UTC) - timedelta(minutes=5)).isoformat())
    server.run("CREATE TABLE `two\nlines` (id INT PRIMARY KEY)", "INSERT INTO `two\nlines` VALUES (1)")
    insert = server.fetch_gtid()
    server.run("CREATE TABLE later (id INT PRIMARY KEY)")
    archiver.collect(backups)
    with pytest.raises(Refused, match=r"'shop.two\\nlines'") as refused:
        prepare_replay(PLATFORM, backups, Target(cluster=server.uuid[:8], gtid=insert + 1), lambda *_: None)
    assert refused.value.remedy.endswith(f"--before {server.uuid[:8]}:{insert}")
    prepare_replay(PLATFORM, backups, Target(cluster=server.uuid[:8], gtid=insert), lambda *_: None).binlog.close()
    client = [server.programs["client"], "--no-defaults", "-uroot", "-S", f"{server.home}/socket"]
    assert check_tables(client)[0] == []


def test_the_order_queries_take_any_prefix(server: BinlogServer) -> None:
    server.run("CREATE TABLE `a``b thems_orders` (id INT PRIMARY KEY, cents INT, placed_at DATETIME)")
    assert server.run(orders.SUMMARY.format(orders.list_queries("a`b ")[-1])) == [1]
