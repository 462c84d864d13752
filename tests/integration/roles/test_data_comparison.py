"""The data check of a new member, on a real Galera cluster that takes writes all the time."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import permutations

import pytest

from tests.support.loopback_galera import LoopbackGalera, Node, loopback_galera
from tests.support.waiting import eventually
from thems_jobs.clients.mysql import Databases
from thems_jobs.core.schema.database import Application, DatabaseCluster

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

COLUMNS = "(id INT AUTO_INCREMENT PRIMARY KEY)"
ROUNDS = 4  # comparisons of each pair of members
# One session for each. Orders only grow; WooCommerce's claims and sessions come and go; plugins make scratch tables.
WRITES = (
    ("INSERT INTO shop.orders VALUES (NULL)", "DO SLEEP(0.1)"),
    ("INSERT INTO shop.claims VALUES (NULL)", "DO SLEEP(0.01)", "DELETE FROM shop.claims", "DO SLEEP(0.01)"),
    (
        f"CREATE TABLE shop.scratch {COLUMNS}", "INSERT INTO shop.scratch VALUES (NULL)", "DO SLEEP(0.1)",
        "DROP TABLE shop.scratch", "DO SLEEP(0.1)",
    ),
)  # fmt: skip


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackGalera]:
    over = threading.Event()

    def write(statements: tuple[str, ...]) -> None:
        with running.nodes[0].connect() as session, session.cursor() as cursor:
            while not over.is_set():
                for statement in statements:
                    cursor.execute(statement)

    with loopback_galera(tmp_path_factory.mktemp("galera")) as running, ThreadPoolExecutor(len(WRITES)) as pool:
        for table in ("orders", "claims", "products", "coupons", "reviews"):
            running.nodes[0].query(f"CREATE TABLE shop.{table} {COLUMNS}")
        writers = [pool.submit(write, statements) for statements in WRITES]
        yield running
        over.set()
        for writer in writers:
            writer.result()


def compare(cluster: LoopbackGalera, source: Node, new: Node) -> tuple[str, ...]:
    folder = cluster.ca_file.parent
    (folder / "password").write_text("of-the-jobs\n")
    settings = DatabaseCluster(
        "db", "proxy", "10.77.0.20", 78, cluster.ca_file.name, "none", "password",
        Application("shop", "shop", "password"), port=source.port,
    )  # fmt: skip
    return Databases(settings, folder).compare_data((source.home.name, source.address), (new.home.name, new.address))


def test_writes_are_never_a_difference(cluster: LoopbackGalera) -> None:
    """Each member is the source in turn, so the source may lag too."""
    before = cluster.nodes[0].query("SELECT COUNT(*) FROM shop.orders")[0][0]
    found = [compare(cluster, *pair) for _ in range(ROUNDS) for pair in permutations(cluster.nodes, 2)]
    assert [differences for differences in found if differences] == []
    assert cluster.nodes[0].query("SELECT COUNT(*) FROM shop.orders")[0][0] > before + ROUNDS


def test_a_desynced_member_tells_the_proxies_that_it_has_not_failed(cluster: LoopbackGalera) -> None:
    """HAProxy logs the reason phrase, which decides the level of that entry."""
    member = cluster.nodes[1]
    for variable, on, off, phrase in (
        ("wsrep_desync", "ON", "OFF", "Donor"), ("wsrep_reject_queries", "ALL", "NONE", "Service Unavailable"),
    ):  # fmt: skip
        eventually(lambda: member.check("/").ok, "the member is not healthy", 60)
        with member.connect() as session, session.cursor() as cursor:
            cursor.execute(f"SET GLOBAL {variable} = {on}")
            eventually(lambda: member.check("/").reason == phrase, f"no {phrase}", 60)  # noqa: B023 - called at once
            cursor.execute(f"SET GLOBAL {variable} = {off}")


def test_data_that_differs_is_reported_under_writes(cluster: LoopbackGalera) -> None:
    """The lost order is not the newest, so both members have the same highest ID."""
    source, _, new = cluster.nodes
    ((order,),) = eventually(
        lambda: new.query("SELECT id FROM shop.orders ORDER BY id DESC LIMIT 1, 1"), "no order", 60
    )
    with new.connect() as session, session.cursor() as cursor:
        cursor.execute("SET SESSION wsrep_on = OFF")
        cursor.execute("INSERT INTO shop.products VALUES (7)")
        cursor.execute("ALTER TABLE shop.coupons ADD code INT")
        cursor.execute("DROP TABLE shop.reviews")
        cursor.execute("DELETE FROM shop.orders WHERE id = %s", [order])
    assert compare(cluster, source, new) == (
        "table coupons has different columns", f"table orders lacks row {order}", "table products has the extra row 7",
        "table reviews is missing",
    )  # fmt: skip
