"""A client that writes orders continuously and records which ones the database acknowledged."""

import itertools
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Protocol

import pymysql

from tests.support.waiting import eventually
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.shoppers import execute_causal_read
from thems_jobs.netns import use_network


class Addressed(Protocol):
    """Any VM type of these tests."""

    @property
    def name(self) -> str: ...
    @property
    def address(self) -> str: ...


def connect(layout: LabLayout, address: str = "", user: str = "shop") -> "pymysql.Connection[Any]":
    """Connect as the shop's or the jobs' user, by default to the VIP. TLS is verified against the platform's CA."""
    password = dict(zip(("thems", "shop"), layout.database_passwords, strict=True))[user]
    tls: dict[str, Any] = {
        "ssl_ca": str(layout.database_ca), "ssl_verify_cert": True, "ssl_verify_identity": False,
    }  # fmt: skip
    with use_network(layout.netns):
        return pymysql.connect(
            host=address or layout.database_vip, user=user, password=password.read_text().strip(),
            database="shop", connect_timeout=3, read_timeout=10, write_timeout=10, autocommit=True, **tls,
        )  # fmt: skip


def find_writer(layout: LabLayout) -> str:
    """Return the name of the member that a new session through the VIP reaches."""
    with connect(layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT @@wsrep_node_name")
        return str(cursor.fetchall()[0][0])


@contextmanager
def writing(layout: LabLayout, sessions: int = 4) -> Iterator["Orders"]:
    """Write orders through the VIP in parallel sessions until the block ends."""
    with connect(layout) as connection, connection.cursor() as cursor:
        cursor.execute(
            "CREATE TABLE IF NOT EXISTS orders (id BIGINT AUTO_INCREMENT PRIMARY KEY, run DOUBLE, session INT,"
            " number INT, UNIQUE KEY (run, session, number)) ENGINE=InnoDB"
        )
    orders = Orders(layout)
    threads = [threading.Thread(target=orders.write, args=(number,), daemon=True) for number in range(sessions)]
    for thread in threads:
        thread.start()
    try:
        eventually(lambda: len(orders.acknowledged) > 20, "no order was acknowledged", 20)
        yield orders
        if not orders.done.is_set():
            orders.wait_for_more()
    finally:
        orders.done.set()
        for thread in threads:
            thread.join(30)


@dataclass
class Orders:
    """Written orders. `acknowledged` has (monotonic time, session, number) for each commit."""

    layout: LabLayout
    acknowledged: list[tuple[float, int, int]] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)
    refused_at: list[float] = field(default_factory=list)  # Unix time of each refusal
    done: threading.Event = field(default_factory=threading.Event)
    run: float = field(default_factory=time.time)

    def write(self, session: int) -> None:
        """Write orders in sequence. A failed one is retried with the same number on a new connection."""
        connection, number = None, 0
        while not self.done.is_set():
            try:
                connection = connection or connect(self.layout)
                with connection.cursor() as cursor:
                    cursor.execute(
                        "INSERT IGNORE INTO orders (run, session, number) VALUES (%s, %s, %s)",
                        (self.run, session, number),
                    )
                self.acknowledged.append((time.monotonic(), session, number))
                number += 1
            except (pymysql.Error, OSError) as error:
                self.refused.append(repr(error))
                self.refused_at.append(time.time())
                if connection:
                    with suppress(Exception):
                        connection.close()
                connection = None
                self.done.wait(0.05)
            self.done.wait(0.02)

    def wait_for_more(self) -> None:
        """Wait until orders are acknowledged again."""
        before = len(self.acknowledged)
        eventually(lambda: len(self.acknowledged) > before + 20, f"no more orders; {self.refused[-3:]}", 30)

    @property
    def longest_gap_s(self) -> float:
        """The longest time without an acknowledged order, of any session."""
        times = [moment for moment, _, _ in self.acknowledged]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def expect_all_at(self, machine: Addressed) -> None:
        """Assert that a node has every acknowledged order."""
        wanted = {(session, number) for _, session, number in self.acknowledged}
        with connect(self.layout, machine.address) as connection, connection.cursor() as cursor:
            execute_causal_read(cursor, "SELECT session, number FROM orders WHERE run = %s", (self.run,))
            lost = wanted - set(cursor.fetchall())
        assert not lost, (
            f"{len(lost)} of {len(wanted)} acknowledged orders are not on {machine.name}: {sorted(lost)[:5]}"
        )
