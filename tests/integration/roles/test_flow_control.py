"""The database role's flow control and health check on a real Galera cluster, while one member's appliers are stuck."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.support.loopback_galera import Node, loopback_galera
from tests.support.waiting import eventually

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

WRITE_SETS = 3000  # far more than Galera's default gcs.fc_limit of 16
INSERT = "INSERT INTO shop.orders VALUES (NULL)"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    with loopback_galera(tmp_path_factory.mktemp("galera")) as cluster:
        cluster.nodes[0].query("CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY)")
        yield cluster.nodes


@contextmanager
def block_appliers(node: Node) -> Iterator[None]:
    """Hold a table lock, as a careless dump does. The member stays Synced."""
    eventually(lambda: node.query("SHOW TABLES FROM shop"), "the table is not replicated", 60)
    with node.connect() as connection, connection.cursor() as cursor:
        cursor.execute("LOCK TABLES shop.orders WRITE")
        yield


def write_orders(writer: Node) -> None:
    def write() -> None:
        with writer.connect() as connection, connection.cursor() as cursor:
            for _ in range(WRITE_SETS):
                cursor.execute(INSERT)

    (thread := threading.Thread(target=write, daemon=True)).start()
    eventually(lambda: not thread.is_alive(), "the writes have stalled", 180)


def test_writes_go_on_while_a_member_is_stuck_and_it_fails_its_health_check(nodes: list[Node]) -> None:
    writer, reader, stuck = nodes
    with block_appliers(stuck):
        write_orders(writer)
        eventually(lambda: "replication lags" in stuck.check("/").text, "it could still become the writer", 60)
        assert stuck.read_status("wsrep_local_state_comment") == "Synced"
        assert not stuck.check("/reader").ok
        eventually(lambda: writer.check("/").ok and reader.check("/reader").ok, "the others are not healthy", 60)
    eventually(lambda: stuck.check("/reader").ok, "it does not catch up", 120)
    assert writer.read_status("wsrep_flow_control_paused_ns") == "0"


def test_a_former_donor_is_not_synced_while_it_is_far_behind(nodes: list[Node]) -> None:
    """Read another member's log: the donor's own state changes only when its appliers reach the event."""
    writer, _, donor = nodes
    log = writer.home / "error.log"

    def count(event: str) -> int:
        return log.read_text().count(f"({donor.home.name}) {event}")

    donor.query("SET GLOBAL wsrep_desync = ON")
    synced = count("synced with group")
    with block_appliers(donor):
        write_orders(writer)
        donor.query("SET GLOBAL wsrep_desync = OFF")
        eventually(lambda: count("resyncs itself"), "it does not resync", 60)
        write_orders(writer)
        assert count("synced with group") == synced
    eventually(lambda: count("synced with group") > synced, "it does not become synced", 120)
