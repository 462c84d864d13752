"""The fault matrix: under buyers, each service is killed or frozen, and each kind of VM is cut off or out of disk.

No request may fail without a ringing alert. No job runs meanwhile. To measure some cells on a running lab that has
Zabbix and a shop, and to add their rows to a table:

    THEMS_TEST_LAB=DIR FAULT_MATRIX=matrix.md pytest -s tests/lab/test_fault_matrix.py -k "web and frozen"
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from fnmatch import fnmatch
from functools import partial
from pathlib import Path

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.fault_matrix import CELLS, CUT_OFF, DISK_FULL, FROZEN, Cell, Outage, Result, shopping, write_row
from tests.lab.monitored_shop import WatchedShop
from tests.lab.orders import find_writer
from tests.lab.real_lab import run_lab
from tests.lab.shop import Vm, list_urgent_alerts
from tests.support.waiting import eventually
from thems_jobs.config.platform_file import read_platform
from thems_jobs.lab import full_disk

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3000)]

HEAL_S, ALERT_S = 150, 240  # how long to wait for each, from the fault
TABLE = os.environ.get("FAULT_MATRIX")
REPORT_S = 75 if TABLE else 0  # how long to wait for an alert if no request has failed: only the table needs that one
DISK_S = 30  # a full disk stays for at least this long: it matters only at the next write that needs space
RECOVER_S, CLEAR_S = 60, 300
RECENT_S = 900  # an older problem was not caused by an earlier cell
OF_THE_SHOP = ("Customers cannot", "Customers see errors")  # the start of the alerts that name no VM
HIGH = 4  # Zabbix's severity


@pytest.fixture(scope="module")
def shop(full_shop: DatabaseShop) -> WatchedShop:
    return WatchedShop(full_shop.layout, full_shop.client, full_shop.folder)


@pytest.fixture(scope="module")
def table(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The file for the results: FAULT_MATRIX, or a temporary one."""
    path = Path(TABLE or tmp_path_factory.mktemp("matrix") / "fault-matrix.md")
    yield path
    if path.exists():
        print(f"\n{path}:\n{path.read_text()}")


def run_in_lab(shop: WatchedShop, *arguments: str) -> None:
    done = run_lab(*arguments, "--dir", shop.layout.directory)
    assert done.returncode == 0, done.stderr


def find_busiest(shop: WatchedShop, tier: str) -> Vm:
    """Return the VM whose failure matters most: the database's writer, the holder of a VIP, or else the first."""
    vms = shop.tier(tier)
    if tier == "db":
        writer = find_writer(shop.layout)
        return next(vm for vm in vms if vm.name == writer)
    return max(vms, key=lambda vm: len(shop.run_in_guest(vm, "ip -o -4 address").splitlines()))


def choose_victim(shop: WatchedShop, cell: Cell) -> Vm:
    """Return the VM for a cell. The reboot before a first full disk may make another VM the busiest."""
    vm = find_busiest(shop, cell.tier)
    while cell.fault == DISK_FULL and not full_disk.has_own_file_system(full_disk.find_disk(shop.layout, vm.vmid)):
        run_in_lab(shop, "fault", "full-disk", vm.name, "--prepare")
        restore(shop, cell.tier, vm)
        vm = find_busiest(shop, cell.tier)
    return vm


def list_units(shop: WatchedShop, vm: Vm, pattern: str) -> list[str]:
    """Return the running services that match the pattern."""
    listed = shop.run_in_guest(vm, "systemctl list-units --type=service --state=running --plain --no-legend")
    return [unit for unit in (line.split()[0] for line in listed.splitlines()) if fnmatch(unit, f"{pattern}.service")]


def list_working_pids(shop: WatchedShop, vm: Vm, units: list[str]) -> set[str]:
    """Return the main processes of those units that are active and not stopped by a signal."""
    script = f"""for unit in {" ".join(units)}; do
        systemctl -q is-active "$unit" || continue
        pid=$(systemctl show --value -p MainPID "$unit")
        ! grep -qs '^State:.[^TZ]' "/proc/$pid/status" || echo "$pid"
    done"""
    return set(shop.run_in_guest(vm, script).split())


def await_cleared_alerts(shop: WatchedShop, vm: Vm) -> None:
    """Wait until earlier cells have left no open problem that would hide this cell's, or be taken for it."""

    def is_clear() -> bool:
        since = int(time.time() - RECENT_S)
        found = shop.ask("problem.get", output=["name", "objectid"], severities=[HIGH, HIGH + 1], time_from=since)
        own = {trigger["triggerid"] for trigger in shop.ask("trigger.get", output=["triggerid"], host=vm.name)}
        assert not [p["name"] for p in found if p["objectid"] in own or p["name"].startswith(OF_THE_SHOP)]
        return True

    shop.run_in_guest(vm, "rm -f /run/thems-heal/*")  # also those of a fault on another VM
    eventually(is_clear, f"Zabbix still has problems of {vm.name} or the shop", CLEAR_S)


def find_alert(shop: WatchedShop, vm: Vm, since: float, must_ring: bool) -> tuple[float, str] | None:
    """Return (Unix time, first line) of the first new alert about this VM or the shop; None if none came."""
    for message in shop.messages:
        for alert in message.text.split("\n\n") if message.at > since else ():
            rings = message.rings and alert in list_urgent_alerts(message)
            counts = rings or (not must_ring and "restarted" in alert)
            if counts and "STILL" not in alert and any(text in alert for text in (vm.name, *OF_THE_SHOP)):
                return message.at, alert.split("\nWhat to do")[0][1:].strip().replace("\n", " ")
    return None


def restore(shop: WatchedShop, tier: str, vm: Vm) -> None:
    """Wait until a VM passes its health check again. Repair it if it does not by itself."""
    health = read_platform(shop.layout.platform).tiers[tier].health
    check = f"curl -s -m 3 -o /dev/null -w %{{http_code}} http://{vm.address}:{health.port}{health.path} || true"
    if not holds_within(lambda: shop.run_in_guest(vm, check) == "200", RECOVER_S):
        print(f"{vm.name} needs provision")
        shop.run("provision", tier, "--yes")
    shop.run_in_guest(vm, "rm -f /run/thems-heal/*")  # otherwise its alerts stay open for ten minutes


def holds_within(check: Callable[[], object], within_s: float) -> bool:
    with suppress(AssertionError):
        return bool(eventually(check, "", within_s))
    return False


@contextmanager
def broken(shop: WatchedShop, cell: Cell, vm: Vm, units: list[str]) -> Iterator[Callable[[], bool]]:
    """Inject a cell's fault until the block ends. Yield a check of whether the broken services run again."""
    names = " ".join(units)
    if cell.fault == CUT_OFF:
        shop.fault(do="cut", vm=vm.vmid, cut=True)
    elif cell.fault == DISK_FULL:
        full_disk.set_full(shop.layout, full_disk.find_disk(shop.layout, vm.vmid), True)
    killed = set() if cell.fault == FROZEN else list_working_pids(shop, vm, units)
    if units:
        shop.run_in_guest(vm, f"systemctl kill --signal={'STOP' if cell.fault == FROZEN else 'KILL'} {names}")
    try:
        yield lambda: not units or len(list_working_pids(shop, vm, units) - killed) == len(units)
    finally:
        if cell.fault == CUT_OFF:
            shop.fault(do="cut", vm=vm.vmid, cut=False)
        elif cell.fault == DISK_FULL:
            full_disk.set_full(shop.layout, full_disk.find_disk(shop.layout, vm.vmid), False)
        else:
            shop.run_in_guest(vm, f"systemctl kill --signal=CONT {names} || true")


def measure(shop: WatchedShop, cell: Cell, vm: Vm, units: list[str]) -> tuple[Result, str]:
    """Inject the fault under buyers. Return the result, and how the requests failed."""
    with ExitStack() as traffic:
        customers = traffic.enter_context(shopping(shop))
        outage = Outage(customers, lambda: False)
        with broken(shop, cell, vm, units) as outage.is_repaired:
            least = outage.began_at + (DISK_S if cell.fault == DISK_FULL else 0)
            holds_within(lambda: outage.find_healed_at() and time.time() > least, HEAL_S)
            healed_at, (failed, requests) = outage.find_healed_at(), outage.count()
            if healed_at:
                traffic.close()
            due_at = outage.began_at + (ALERT_S if failed else REPORT_S)
            find = partial(find_alert, shop, vm, outage.began_at, must_ring=failed > 0)
            holds_within(find, due_at - time.time())
            alert_at, alert = find() or (None, "")
    healed_s, alert_s = (at and at - outage.began_at for at in (healed_at, alert_at))
    return Result(failed, requests, healed_s, alert_s, alert), customers.describe_failures()


@pytest.mark.parametrize("cell", CELLS, ids=lambda cell: cell.name)
def test_no_request_fails_without_an_alert(shop: WatchedShop, table: Path, cell: Cell) -> None:
    vm = choose_victim(shop, cell)
    units = list_units(shop, vm, cell.unit) if cell.unit else []
    if cell.unit and not units:
        pytest.skip(f"{vm.name} does not run {cell.unit}")
    await_cleared_alerts(shop, vm)
    try:
        result, failures = measure(shop, cell, vm, units)
        write_row(table, cell, result)
        print(f"\n{cell.name} on {vm.name}: {result}; {failures}", flush=True)
    finally:
        restore(shop, cell.tier, vm)
    assert not result.failed or result.alert, f"{result.failed} requests failed without an alert: {failures}"
