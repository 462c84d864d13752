"""The tools of the fault matrix: its cells, the customers who count failed requests, and its table."""

import json
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import NamedTuple

from tests.lab.shop import Shop
from tests.support.waiting import eventually
from thems_jobs.lab import acme_server, load_generator, network, shoppers

KILLED, FROZEN, CUT_OFF, DISK_FULL = "killed", "frozen", "cut-off", "disk-full"
# By tier of the lab. Services that the platform under test does not have are skipped.
SERVICES = {
    "web": ("shop-php@*", "apache2", "php*-fpm", "haproxy", "thems-uploads", "thems-ship", "zabbix-agent2"),
    "balancer": ("haproxy", "nginx", "keepalived", "thems-purge"),
    "proxy": ("haproxy", "proxysql", "keepalived"),
    "db": ("mariadb", "mysql", "clustercheck"),
    "monitor": ("victoria-logs", "haproxy", "mariadb", "zabbix-server", "thems-alerts"),
}
VISITORS, BUYERS, PAUSE_S = 2, 2, 1.5  # visitors of each page; more would overload WooCommerce on two cores
HEADER = (
    "| VM | service | fault | failed or hung requests | healed after | alert after | alert |\n"
    "| --- | --- | --- | --- | --- | --- | --- |\n"
)


class Cell(NamedTuple):
    """One fault. The network and the disk belong to a VM, so those faults have no `unit` and hit all its services."""

    tier: str
    unit: str
    fault: str

    @property
    def name(self) -> str:
        """Its pytest id, such as `web-shop-php-frozen`."""
        return "-".join(filter(None, (self.tier, self.unit.replace("@", "").replace("*", ""), self.fault)))

    @property
    def row_start(self) -> str:
        return f"| {self.tier} | {f'`{self.unit}`' if self.unit else 'all'} | {self.fault.replace('-', ' ')} |"


# The tiers take turns, so that a VM's alerts clear while another VM is tested.
_TURNS = sorted(
    ((tier, unit) for tier in SERVICES for unit in SERVICES[tier]), key=lambda at: SERVICES[at[0]].index(at[1])
)
CELLS = [
    *(Cell(tier, unit, fault) for fault in (FROZEN, KILLED) for tier, unit in _TURNS),
    *(Cell(tier, "", fault) for fault in (CUT_OFF, DISK_FULL) for tier in SERVICES),
]


class Result(NamedTuple):
    """What one cell measured. Seconds count from the fault; None means that it did not happen."""

    failed: int
    requests: int
    healed_s: float | None
    alert_s: float | None
    alert: str


def write_row(table: Path, cell: Cell, result: Result) -> None:
    """Add or replace a cell's row in the Markdown file `table`. The other rows are kept."""
    healed = "not healed" if result.healed_s is None else f"{result.healed_s:.0f} s"
    missing = "**none**" if result.failed else "–"
    alerted = missing if result.alert_s is None else f"{result.alert_s:.0f} s"
    alert = result.alert.replace("|", "/")
    rows = [f"{cell.row_start} {result.failed} of {result.requests} | {healed} | {alerted} | {alert} |"]
    rows += table.read_text().splitlines() if table.exists() else []
    order = sorted(CELLS, key=lambda each: list(SERVICES).index(each.tier))
    found = (next((row for row in rows if row.startswith(each.row_start)), "") for each in order)
    table.write_text(HEADER + "".join(f"{row}\n" for row in found if row))


@dataclass
class Customers:
    """Visitors and buyers. A request that takes longer than `shoppers.TIMEOUT_S` hangs, and counts as failed."""

    report: Path
    orders: shoppers.Orders = field(default_factory=shoppers.Orders)

    def count(self) -> tuple[int, int]:
        """Return (failed requests, all requests) so far. An order counts as one request."""
        seen = {"failed": 0, "requests": 0}
        with suppress(FileNotFoundError):  # it is written after a second
            seen = json.loads(self.report.read_text())
        failed = sum(dict(self.orders.failures).values())
        return seen["failed"] + failed, seen["requests"] + failed + len(self.orders.acknowledged)

    def describe_failures(self) -> str:
        return f"visitors: {json.loads(self.report.read_text())['failures']}; buyers: {dict(self.orders.failures)}"


@contextmanager
def shopping(shop: Shop) -> Iterator[Customers]:
    """Browse the home page and the uncached cart, and place orders, until the block ends."""
    layout, stop = shop.layout, threading.Event()
    customers = Customers(shop.folder / f"visitors-{uuid.uuid4().hex}.json")
    ca_file = acme_server.get_root_certificate_path(layout)
    profiles = [
        load_generator.LoadProfile(VISITORS, f"{layout.shop}{path}", PAUSE_S, shoppers.TIMEOUT_S, ca_file)
        for path in ("/", "/cart/?uncached")  # the empty cart is cached, unless its URL has a query
    ]

    def run_inside(work: Callable[[], object]) -> None:
        network.enter_namespace(layout.netns)  # only this thread, and those that it starts
        work()

    browse = partial(load_generator.generate_load, profiles, stop, customers.report)
    buy = partial(shoppers.run_shopper, layout, stop, customers.orders, PAUSE_S)
    threads = [threading.Thread(target=run_inside, args=(work,)) for work in (browse, *[buy] * BUYERS)]
    for thread in threads:
        thread.start()
    try:
        eventually(lambda: customers.orders.acknowledged and customers.report.exists(), "nobody can order", 120)
        yield customers
    finally:
        stop.set()
        for thread in threads:
            thread.join()


@dataclass
class Outage:
    """The course of one fault. Times are Unix times."""

    customers: Customers
    is_repaired: Callable[[], bool]  # whether the service runs again
    began_at: float = field(default_factory=time.time)
    repaired_at: float | None = None

    def __post_init__(self) -> None:
        self._before = self.customers.count()
        self._failed, self._failed_at, self._asked_at = 0, self.began_at, 0.0

    def count(self) -> tuple[int, int]:
        """Return (failed requests, all requests) since the fault."""
        failed, requests = self.customers.count()
        return failed - self._before[0], requests - self._before[1]

    def find_healed_at(self) -> float | None:
        """Return since when the service runs and no request has failed, once no older request can still hang."""
        now = time.time()
        if (failed := self.count()[0]) > self._failed:
            self._failed, self._failed_at = failed, now
        if self.repaired_at is None and now - self._asked_at >= 1:
            self._asked_at, self.repaired_at = now, now if self.is_repaired() else None
        since = max(self._failed_at, self.repaired_at or now)
        return since if now - since > shoppers.TIMEOUT_S + 2 else None
