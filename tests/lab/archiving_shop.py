"""A lab platform whose backups and binlogs go to its own MinIO cluster."""

import json
import re
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import Orders
from tests.lab.shop import Vm
from tests.lab.stages import restore
from tests.support.waiting import eventually

ROW = re.compile(r"\(\d+,([\d.]+),(\d+),(\d+)\)")
Rows = set[tuple[int, int]]  # session and number


class ArchivingShop(DatabaseShop):
    """A shop that archives its binlogs."""

    def fetch_recovery(self) -> dict[str, Any]:
        """Return the key `recovery` of `status --json`."""
        recovery: dict[str, Any] = json.loads(self.start("status", "--json").wait().output)
        return dict(recovery["recovery"])

    def await_archived(self, moment: int) -> None:
        """Wait until the archive itself reaches this Unix time."""

        def has_reached() -> bool:
            until = self.fetch_recovery().get("archived_until")
            return bool(until) and datetime.fromisoformat(str(until)).timestamp() >= moment

        eventually(has_reached, f"the archive does not reach {format_moment(moment)}", 240)

    def switch_on(self, *vms: Vm) -> None:
        """Power VMs on."""
        for vm in vms:
            self.client.await_task(self.client.call("POST", f"/nodes/{vm.node}/qemu/{vm.vmid}/status/start"))


def format_moment(moment: int) -> str:
    """Return a Unix time as --to takes it."""
    return datetime.fromtimestamp(moment, UTC).isoformat()


def find_window_end(listed: str) -> str:
    """Return the end of the last recovery window in the output of `restore --list`."""
    return listed.split()[-1].rstrip(".")


def pass_a_second() -> int:
    """Return the next whole second, once it is over."""
    moment = int(time.time()) + 1
    eventually(lambda: time.time() > moment + 1, "time stands still", 5)
    return moment


def expect_orders_of(moment: int, orders: Orders, found: Rows) -> None:
    """Assert that `found` has all orders that were acknowledged before a Unix time, and at most those in flight."""
    until = moment - (time.time() - time.monotonic())
    wanted = {(session, number) for at, session, number in orders.acknowledged if at < until - 0.02}
    assert wanted
    assert not wanted - found, f"{len(wanted - found)} of {len(wanted)} acknowledged orders are lost"
    assert max(Counter(session for session, _ in found - wanted).values(), default=0) <= 2, sorted(found - wanted)


def export_orders(shop: ArchivingShop, moment: int, orders: Orders, folder: Path) -> Rows:
    """Return this run's orders at a Unix time, recovered on a temporary VM."""
    file = folder / f"{moment}.sql"
    shop.run("restore", "--to", format_moment(moment), "--export", str(file), "--table", "orders", "--yes")
    rows = ROW.findall(file.read_text())
    return {(int(session), int(number)) for run, session, number in rows if abs(float(run) - orders.run) < 1e-4}


@contextmanager
def with_archive(folder: Path) -> Iterator[ArchivingShop]:
    """Yield a platform with MinIO that has its backups there, and has taken the first."""
    with restore("minio-database", folder) as shop:
        yield ArchivingShop(**vars(shop))
