"""From a real server's binlog to recovered data: `thems-binlog`, the control node's checks, and the replay."""

# ruff: noqa: S608

import json
import os
import shutil
import signal
import subprocess
import sys
import tarfile
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime
from decimal import Decimal
from io import BytesIO
from itertools import count
from pathlib import Path

import pymysql
import pytest

from tests.integration.vm_tools.test_thems_galera_backups import UUID, Machine
from tests.support.binlog_archiver import PREFIX, SEGMENT_BYTES, Archiver, save_backup
from tests.support.binlog_servers import BinlogServer, run_server
from tests.support.mysql_server import JOBS_PASSWORD
from tests.support.sample_clusters import SETTINGS
from tests.support.sample_database_tier import PLATFORM
from tests.support.waiting import eventually
from thems_jobs.clients.backups import Backups, Folder
from thems_jobs.clients.mysql import Databases
from thems_jobs.core.roles.database import orders
from thems_jobs.core.roles.database.archive import join_segments
from thems_jobs.core.roles.database.binlog import Transaction, list_modifications
from thems_jobs.core.roles.database.large_changes import find_large_changes
from thems_jobs.core.roles.database.orders import Order
from thems_jobs.core.roles.database.replay import Target, check_content
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.ops.binlog_archive import prepare_replay
from thems_vm.database.binlog.segments import cut
from thems_vm.database.galera.backup import read_gtid

pytestmark = [pytest.mark.timeout(900), pytest.mark.skipif(os.geteuid() != 0, reason="thems-galera runs as root")]

INSERT = "INSERT INTO notes (note) VALUES ('a')"
# Runs a script, and kills it before the n-th time that it opens, renames or removes a file of its state.
KILLER = """import os, runpy, sys
left, sys.argv = int(sys.argv[1]), sys.argv[2:]
def count(event, values):
    global left
    if event in ("open", "os.rename", "os.remove") and "/state" in str(values[0]) and not (left := left - 1):
        os.kill(os.getpid(), 9)
sys.addaudithook(count)
runpy.run_path(sys.argv[0], run_name="__main__")"""


@pytest.fixture(scope="module", params=["mariadb", pytest.param("percona", marks=pytest.mark.nightly)])
def server(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BinlogServer]:
    with run_server(request.param, tmp_path_factory.mktemp(request.param)) as server:
        server.run("CREATE TABLE notes (id INT AUTO_INCREMENT PRIMARY KEY, note LONGTEXT)")
        yield server


@pytest.fixture
def archiver(server: BinlogServer, tmp_path: Path) -> Archiver:
    return server.create_archiver(tmp_path / "shop-db-1")


def is_mariadb(server: BinlogServer) -> bool:
    return server.programs["flavour"] == "mariadb"


def read_all(archiver: Archiver) -> list[Transaction]:
    """Cut the binlog, and return the spool's transactions. The names must be right, and show no gap."""
    segments = archiver.flush()
    assert [len(stretches) for stretches in join_segments(segments).values()] == [1], segments
    contents = [archiver.read(segment) for segment in segments]
    assert list(map(check_content, segments, contents)) == contents
    return [one for content in contents for one in content]


def assert_has_all(archiver: Archiver, server: BinlogServer, after: int) -> None:
    assert [one.gtid for one in read_all(archiver)] == [*range(after + 1, server.fetch_gtid() + 1)]


# Cutting


@pytest.mark.nightly
def test_each_kind_of_transaction_is_in_the_next_segment(server: BinlogServer, archiver: Archiver) -> None:
    before = server.fetch_gtid()
    for statements in (
        [INSERT],
        ["BEGIN", INSERT, "SAVEPOINT one", INSERT, "ROLLBACK TO one", "DELETE FROM notes", "COMMIT"],
        ["CREATE TABLE other (id INT PRIMARY KEY)"],
        ["INSERT INTO other VALUES (1)", "FLUSH BINARY LOGS", "TRUNCATE other"],
        ["CREATE TABLE selected (PRIMARY KEY (id)) SELECT 1 AS id"],
        ["FLUSH BINARY LOGS", "FLUSH BINARY LOGS", "DROP TABLE other, selected"],
        ["CREATE USER visitor IDENTIFIED BY 'secret'", "DROP USER visitor"],
    ):
        server.run(*statements)
        assert_has_all(archiver, server, before)
    assert "secret" not in str([[*list_modifications(one)] for one in read_all(archiver)])


def test_transactions_of_one_node_alone_are_left_out(server: BinlogServer, archiver: Archiver) -> None:
    before = server.fetch_gtid()
    own = "SET wsrep_on = OFF" if is_mariadb(server) else f"SET gtid_next = '{UUID}:1'"
    for statements in ([INSERT], [own, "INSERT INTO notes (note) VALUES ('only here')"], [INSERT]):
        server.run(*statements)
    assert [(one.gtid - before, b"only here" in one.events) for one in read_all(archiver)] == [(1, False), (2, False)]


def test_a_failed_schema_change_is_no_gap(server: BinlogServer, archiver: Archiver) -> None:
    before = server.fetch_gtid()
    server.run(INSERT)
    archiver.flush()
    with pytest.raises(pymysql.MySQLError, match="Duplicate column"):
        server.run("ALTER TABLE notes ADD note INT")
    server.run("FLUSH BINARY LOGS", INSERT)
    assert [one.gtid - before for one in read_all(archiver)] == [1, 3 if is_mariadb(server) else 2]


def test_a_transaction_larger_than_a_segment_stays_whole(server: BinlogServer, archiver: Archiver) -> None:
    before, large = server.fetch_gtid(), f"INSERT INTO notes (note) VALUES (REPEAT('x', {SEGMENT_BYTES // 2}))"
    server.run(INSERT, "BEGIN", *[large] * 5, "COMMIT", INSERT, "DELETE FROM notes")
    assert_has_all(archiver, server, before)
    assert [one.last - before for one in archiver.flush()] == [2, 4]


def test_a_half_written_transaction_waits_for_its_end(server: BinlogServer, tmp_path: Path) -> None:
    server.run(
        "FLUSH BINARY LOGS", INSERT, "CREATE TABLE selected (PRIMARY KEY (id)) SELECT 1 AS id", "DROP TABLE selected"
    )
    data, copy = max((server.home / "binlogs").glob("binlog.0*")).read_bytes(), Archiver(tmp_path / "shop-db-1")
    copy.set_uuid(server.uuid)
    for size in range(0, len(data), 7):  # less than any header, body or event
        with (copy.binlogs / "binlog.000001").open("ab") as file:
            file.write(data[size : size + 7])
        cut(copy.settings, {}, time.time())
    whole = Archiver(tmp_path / "shop-db-2", binlogs=copy.binlogs, grastate=copy.settings["grastate"])
    assert read_all(copy) == read_all(whole)
    assert [one.gtid - server.fetch_gtid() for one in read_all(copy)] == [-2, -1, 0]


@pytest.mark.nightly
def test_the_service_cuts_without_being_asked(server: BinlogServer, archiver: Archiver) -> None:
    with archiver.serve():
        for _ in range(2):
            server.run(INSERT)
            eventually(lambda: [*archiver.spool.glob(f"*_{server.fetch_gtid()}_shop-db-1.*")], "no segment", 60)


@pytest.mark.nightly
@pytest.mark.parametrize("how", [signal.SIGTERM, signal.SIGKILL])
def test_a_restart_of_the_server_is_no_gap(server: BinlogServer, archiver: Archiver, how: signal.Signals) -> None:
    before = server.fetch_gtid()
    for is_cut_meanwhile in (True, False):
        server.run(INSERT)
        server.stop(how)
        if is_cut_meanwhile:
            archiver.flush()
        server.start()
        server.run(INSERT)
    assert server.fetch_gtid() == before + 4
    assert_has_all(archiver, server, before)


def test_replaced_files_are_read_from_their_start_and_what_they_lack_is_a_gap(
    server: BinlogServer, tmp_path: Path
) -> None:
    """After an SST, the files begin with binlog.000001 again."""
    copy, before = Archiver(tmp_path / "shop-db-1"), server.fetch_gtid()
    copy.set_uuid(server.uuid)
    for inserts in (1, 3):
        server.run(INSERT, "FLUSH BINARY LOGS", *[INSERT] * inserts)
        Path(shutil.copy(max((server.home / "binlogs").glob("binlog.0*")), tmp_path)).rename(
            copy.binlogs / "binlog.000001"
        )
        segments = copy.flush()
    assert [(one.after - before, one.last - before) for one in segments] == [(1, 2), (3, 6)]


@pytest.mark.nightly
def test_the_archiver_loses_nothing_wherever_it_is_killed(server: BinlogServer, archiver: Archiver) -> None:
    before = server.fetch_gtid()
    for step in count(1):
        server.run(INSERT, "FLUSH BINARY LOGS", INSERT)
        command = [sys.executable, "-c", KILLER, str(step), *archiver.build_command("flush")]
        code = subprocess.run(command, env=archiver.environment, stdout=subprocess.DEVNULL, check=False).returncode
        assert {one.gtid for one in read_all(archiver)} == {*range(before + 1, server.fetch_gtid() + 1)}
        if code != -signal.SIGKILL:
            break
    assert (code, step > 10) == (0, True)


# Counting rows

MOMENT = "'2026-12-01 10:11:12.345678'"
COLUMNS = {
    "TINYINT": "1", "SMALLINT": "2", "MEDIUMINT": "3", "INT": "4", "BIGINT": "5", "FLOAT": "1.5", "DOUBLE": "2.5",
    "DECIMAL(26,8)": "12.5", "DECIMAL(65,30)": "1", "DECIMAL(9,0)": "7", "DECIMAL(5,5)": "0.1", "YEAR": "2026",
    "BIT(1)": "1", "BIT(8)": "9", "BIT(33)": "9", "DATE": "'2026-12-01'", "ENUM('a','b')": "'b'", "SET('a')": "'a'",
    f"ENUM{tuple(map(str, range(300)))}": "'299'", f"SET{tuple('abcdefghijklmnopq')}": "'q'",
    **{f"{kind}({digits})": MOMENT for kind in ("TIME", "DATETIME", "TIMESTAMP") for digits in (0, 1, 4, 6)},
    **{f"{kind}({size})": f"REPEAT('ż', {size})" for kind in ("CHAR", "VARCHAR") for size in (0, 63, 64, 128, 255)},
    **{f"{size}{kind}": "REPEAT('x', 200)" for size in ("TINY", "", "MEDIUM", "LONG") for kind in ("TEXT", "BLOB")},
    "BINARY(255)": "'x'", "VARBINARY(255)": "'x'", "VARBINARY(256)": "'x'", "VARCHAR(2000)": "REPEAT('x', 2000)",
    "JSON": """'{"a": [1, 2.5, null]}'""", "POINT": "POINT(1, 2)", "INT AS (id + 1)": "DEFAULT",
}  # fmt: skip
MARIADB_COLUMNS = {
    "INET4": "'192.0.2.1'", "INET6": "'::1'", "UUID": f"'{UUID}'", "TEXT COMPRESSED": "REPEAT('x', 900)",
    **{f"VARBINARY({size}) COMPRESSED": "REPEAT('x', 200)" for size in (254, 255, 900)},
}  # fmt: skip


@pytest.mark.parametrize("image", ["FULL", "MINIMAL"])
def test_rows_are_counted_as_the_server_counts_them(server: BinlogServer, archiver: Archiver, image: str) -> None:
    columns = COLUMNS | (MARIADB_COLUMNS if is_mariadb(server) else {})
    definitions = ", ".join(f"c{index} {kind}{'' if ' AS ' in kind else ' NULL'}" for index, kind in enumerate(columns))
    rows = [
        ", ".join(
            [
                str(row),
                *(
                    "DEFAULT" if row % 5 and index % 4 == row % 4 else value
                    for index, value in enumerate(columns.values())
                ),
            ]
        )
        for row in range(100)
    ]
    server.run(
        f"CREATE TABLE wide (id INT PRIMARY KEY, {definitions})",
        f"INSERT INTO wide VALUES ({'), ('.join(rows)})",
        INSERT,
    )
    changed = server.run(
        f"SET binlog_row_image = {image}", "UPDATE wide SET c0 = 9, c1 = NULL WHERE id % 3",
        "DELETE FROM wide WHERE id < 37", "DELETE wide, notes FROM wide, notes", "DROP TABLE wide",
    )  # fmt: skip
    counted = [Counter[str]() for _ in range(4)]
    for found, transaction in zip(counted, read_all(archiver)[-4:], strict=True):
        for one in list_modifications(transaction):
            found[f"{one.verb} {one.subject}"] += one.rows
    assert changed[1:3] == [66, 37]
    assert [dict(one) for one in counted] == [
        {"UPDATE shop.wide": 66}, {"DELETE shop.wide": 37},
        {"DELETE shop.wide": 63, "DELETE shop.notes": changed[3] - 63}, {" DROP TABLE `wide`": 0},
    ]  # fmt: skip


# Replay


def pack_data(server: BinlogServer) -> bytes:
    """Return a cold backup of the server."""
    server.stop()
    (server.home / "data" / "thems-backup.json").write_text(
        json.dumps({"uuid": server.uuid, "seqno": 1, "stopped": True})
    )
    with tarfile.open(fileobj=(packed := BytesIO()), mode="w:gz", compresslevel=1) as archive:
        archive.add(server.home / "data", ".")
    server.start()
    return packed.getvalue()


def create_temporary_vm(server: BinlogServer, folder: Path, owner: str = "root") -> Machine:
    machine = Machine(folder, owner)
    for fake in ("mariadb", "mariadbd", "chown"):
        (folder / "bin" / fake).unlink()
    file = folder / "etc" / "galera.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | server.programs))
    return machine


@pytest.mark.nightly
def test_a_replay_reaches_a_moment_and_its_export_brings_rows_back(
    server: BinlogServer, archiver: Archiver, tmp_path: Path
) -> None:
    server.run("CREATE TABLE sales (id INT PRIMARY KEY, note VARBINARY(50))", "INSERT INTO sales VALUES (0, 'old')")
    began, gtid, backup = int(time.time()) - 100, server.fetch_gtid(), pack_data(server)
    backups = Backups(Folder(tmp_path / "backups"), "shop-db-", RetentionPolicy(), binlog_prefix=PREFIX)
    save_backup(backups, server.uuid, gtid, datetime.fromtimestamp(began, UTC).isoformat())
    for second, statement in enumerate([
        "INSERT INTO sales VALUES (1, x'00ff0d0a5c27')", "ALTER USER shop@'%' IDENTIFIED BY 'rotated'",
        "ALTER TABLE sales ADD total INT DEFAULT 5", "CREATE TABLE `żółć` (PRIMARY KEY (id)) SELECT id FROM sales",
        "INSERT INTO sales VALUES (2, 'Żółć 🧥', 7)", "DELETE FROM sales", "DROP TABLE `żółć`",
    ], began + 1):  # fmt: skip
        server.run(f"SET timestamp = {second}", statement, *(["FLUSH BINARY LOGS"] if second % 2 else []))
        archiver.collect(backups)
    deletion = next(one for one in read_all(archiver) if one.at == began + 6)
    machine, password = (
        create_temporary_vm(server, tmp_path / "vm"),
        "SELECT HEX(authentication_string) FROM mysql.user WHERE User = 'shop'",
    )
    for target, ids in ((Target(began + 5), "0,1"), (Target(cluster=server.uuid[:8], gtid=deletion.gtid), "0,1,2")):
        machine.run("load", given=backup)
        with prepare_replay(PLATFORM, backups, target, lambda *_: None).binlog as binlog:
            binlog.seek(0)
            queries = ["--query", "SELECT GROUP_CONCAT(id ORDER BY id) FROM shop.sales", "--query", password]
            result = machine.run("replay", *queries, given=binlog.read())[1]
        assert (result["bad"], [row.strip() for row in result["rows"]]) == ([], [ids, server.query(password)[0][0]])  # type: ignore[attr-defined]
    assert "has begun before" in str(machine.run("replay", "--empty", code=9)[1])
    assert "no table nothing" in str(machine.run("export", "shop", "nothing", code=9)[1])

    server.run("INSERT INTO sales VALUES (0, 'newer', 1), (3, 'later', 1)")
    client = [server.programs["client"], "--no-defaults", "-uroot", "-S", f"{server.home}/socket", "shop"]
    subprocess.run(client, input=machine.run("export", "shop", "sales", "żółć")[0], check=True)
    assert server.query("SELECT * FROM shop.sales") == [
        (0, b"newer", 1), (1, b"\0\xff\r\n\\'", 5), (2, "Żółć 🧥".encode(), 7), (3, b"later", 1),
    ]  # fmt: skip
    assert server.query("SELECT * FROM shop.`żółć`") == [(0,), (1,)]
    assert machine.run("prove", given=machine.run("backup", "--replayed")[0])[1]["bad"] == []


@pytest.mark.parametrize(
    ("info", "gtid"),
    [
        (f"binlog.000003\t197\t{UUID}:1-41\n", 41),
        (f"binlog.000003\t197\t{UUID}:1\n", 1),
        (f"binlog.000003\t197\t1{UUID[1:]}:1-3,\n{UUID}:1-41,f{UUID[1:]}:1-7\n", 41),
        ("binlog.000003\t197\t93e2a5cb-361e-ee0f-60a4-fdbd53eefffd:1-41\n", 41),  # inverted
        (f"binlog.000003\t197\t{UUID}:1-41:43-50\n", None),
        (f"binlog.000003\t197\t1{UUID[1:]}:1-3\n", None),
        ("binlog.000003\t197\t10-1-5,0-1-41\n", 41),
        ("binlog.000003\t197\t1-1-5\n", None),
    ],
)
def test_the_gtid_of_a_hot_backup_is_that_of_the_cluster(info: str, gtid: int | None, tmp_path: Path) -> None:
    (tmp_path / "xtrabackup_binlog_info").write_text(info)
    assert read_gtid(tmp_path, UUID) == gtid


# Lost orders

OLD, NEW = "'2026-12-01 10:00:00'", "'2026-12-01 12:00:00'"
ORDERS = {
    1: f"'wc-completed', {OLD}, {OLD}", 2: f"'wc-refunded', {OLD}, {NEW}",
    3: f"'wc-on-hold', {NEW}, {NEW}", 4: f"'wc-checkout-draft', {NEW}, {NEW}",
}  # fmt: skip
WOOCOMMERCE = [
    "CREATE TABLE wp_options (option_name VARCHAR(191) PRIMARY KEY, option_value LONGTEXT)",
    "CREATE TABLE wp_postmeta (post_id BIGINT, meta_key CHAR(99), meta_value TEXT, PRIMARY KEY (post_id, meta_key))",
    """CREATE TABLE wp_posts (ID BIGINT PRIMARY KEY, post_status VARCHAR(20), post_date_gmt DATETIME,
        post_modified_gmt DATETIME, post_type VARCHAR(20))""",
    f"INSERT INTO wp_posts VALUES (9, 'publish', {NEW}, {NEW}, 'product')",
    *(f"INSERT INTO wp_posts VALUES ({n}, {values}, 'shop_order')" for n, values in ORDERS.items()),
    *(f"INSERT INTO wp_postmeta VALUES ({n}, '_order_total', {n}.5), ({n}, '_order_currency', 'PLN')" for n in ORDERS),
]
HPOS = [
    "INSERT INTO wp_options VALUES ('woocommerce_custom_orders_table_enabled', 'yes')",
    """CREATE TABLE wp_wc_orders (id BIGINT PRIMARY KEY, status VARCHAR(20), date_created_gmt DATETIME,
        date_updated_gmt DATETIME, type VARCHAR(20), total_amount DECIMAL(26,8), currency VARCHAR(10))""",
    f"INSERT INTO wp_wc_orders VALUES (9, 'wc-completed', {NEW}, {NEW}, 'shop_order_refund', -1, 'EUR')",
    *(f"INSERT INTO wp_wc_orders VALUES ({n}, {values}, 'shop_order', {n}.5, 'EUR')" for n, values in ORDERS.items()),
]


def test_lost_orders_are_found_in_each_kind_of_storage(server: BinlogServer, tmp_path: Path) -> None:
    for name in ("password", "shop-password"):
        (tmp_path / name).write_text(JOBS_PASSWORD)
    client = Databases(replace(SETTINGS, port=server.port, ca_file=str(server.home / "ca.pem")), tmp_path)
    since = datetime(2026, 12, 1, 11, tzinfo=UTC).timestamp()

    def fetch(last_kept: int | None = None) -> list[Order]:
        return client.fetch_orders("shop-db-1", "127.0.0.1", since, last_kept)

    assert fetch() == []
    for statements, currency, query in ((WOOCOMMERCE, "PLN", 1), (HPOS, "EUR", 0)):
        server.run(*statements)
        assert fetch() == [
            Order(2, "wc-refunded", Decimal("2.5"), currency, False),
            Order(3, "wc-on-hold", Decimal("3.5"), currency, True),
        ]
        assert [(one.number, one.is_new) for one in fetch(last_kept=0)] == [(1, True), (2, True), (3, True)]
        assert fetch(last_kept=99) == fetch(), "an earlier history may have higher numbers"
        command = [server.programs["client"], "--no-defaults", "-uroot", "-S", f"{server.home}/socket", "-BNe"]
        assert subprocess.check_output([*command, orders.build_summary_queries("shop")[query]]) == b"3\t3\n"
    server.run(
        "DROP TABLE wp_options, wp_posts, wp_postmeta, wp_wc_orders",
        "CREATE TABLE wp_thems_orders (id BIGINT PRIMARY KEY, cents INT, placed_at DATETIME)",
        f"INSERT INTO wp_thems_orders VALUES (1, 100, {OLD}), (2, 1999, {NEW})",
    )
    assert fetch() == [Order(2, "placed", Decimal("19.99"), "EUR", True)]


def test_checkouts_are_no_large_change_but_a_plugin_that_updates_old_orders_is(
    server: BinlogServer, archiver: Archiver
) -> None:
    server.run("CREATE TABLE goods (id BIGINT PRIMARY KEY, n INT)", "INSERT INTO goods VALUES (1, 0), (2, 0), (3, 0)")
    before, touch = server.fetch_gtid(), "UPDATE goods SET n = n + 1 WHERE id = {}".format
    for order in range(10, 14):  # each also changes the stock, which is row 1 here
        server.run(f"INSERT INTO goods VALUES ({order}, 0)", touch(order), touch(order), touch(1))

    def find() -> list[tuple[str, int]]:
        later = [replace(one, at=0) for one in read_all(archiver) if one.gtid > before]
        return [(one.verb, one.rows) for one in find_large_changes(later, 3)]

    assert find() == []
    server.run(touch(2), touch(3))
    assert find() == [("UPDATE", 3)]


def test_no_replay_starts_from_the_cold_backup_of_a_node_that_has_forgotten_its_gtid(tmp_path: Path) -> None:
    backups = Backups(Folder(tmp_path / "backups"), "shop-db-", RetentionPolicy(), binlog_prefix=PREFIX)
    save_backup(backups, UUID, 7988, "2026-12-01T10:00:00+00:00")
    (backup,) = backups.list_backups()
    assert [one.gtid for one in backup.positions] == [7988]
    backups.annotate(backup, {"gtid": 0})
    assert backups.list_backups()[0].positions == ()
