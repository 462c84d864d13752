"""The database tier on lab VMs: scaling from three members to five, a switchover, and a full outage."""

import time
from collections.abc import Iterator
from itertools import pairwise

import pytest

from tests.bench.bench_lab import BOOT_S, CLONE_S, NOISE, SHORT, Bench, Tell
from tests.lab.database_shop import DatabaseShop, with_database
from tests.lab.orders import Orders, writing
from tests.lab.shop import Run, later
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2400)]

AIM_OF_BOUND = 1.5
AIM_HAND_OVER_S = 2.0  # without an acknowledged order
OTHERS_RECOVERY_S = 154.0  # what mariadb-operator's documentation shows for three members
READABLE_S = 180  # after power-on: booting databases search for each other, then read their logs


@pytest.fixture(scope="module")
def shop(bench: Bench) -> Iterator[DatabaseShop]:
    """The platform with a cluster of three behind two proxies."""
    with with_database(bench.shop, bench.shop.folder) as shop:
        yield shop


def seconds_of(run: Run, *actions: str) -> float:
    """Return the total seconds of a run's steps of these kinds."""
    return sum(step["seconds"] for step in run.report["steps"] if step["action"] in actions)


def longest_of(run: Run, action: str) -> float:
    """Return how long the longest of a run's steps of this kind took."""
    return max(step["seconds"] for step in run.report["steps"] if step["action"] == action)


def gap_s(orders: Orders, since: float, until: float) -> float:
    """Return the longest gap between acknowledged orders that begins in this range of the monotonic clock."""
    times = [moment for moment, _, _ in orders.acknowledged]
    return max(later - earlier for earlier, later in pairwise(times) if since <= earlier <= until)


def test_three_to_five(shop: DatabaseShop, tell: Tell) -> None:
    """The lower bound is one clone, boot and configuration, plus two consecutive state transfers."""
    with writing(shop.layout) as orders:
        began = time.monotonic()
        run = shop.run("scale", "--tier", "db=5", "--event", "test", "--until", later(4), "--yes")
        took = time.monotonic() - began
    copies = seconds_of(run, "join", "await-sync")
    bound = CLONE_S + BOOT_S + longest_of(run, "converge") + copies
    tell(
        f"database 3 → 5: {took:.0f} s = {took / bound:.2f} × bound of {bound:.0f} s (clone {CLONE_S} s, boot {BOOT_S} "
        f"s, configuration, two joins {copies:.0f} s); {len(orders.refused)} of {len(orders.acknowledged)} orders "
        f"refused; aim ≤ {AIM_OF_BOUND:g}"
    )
    assert not orders.refused
    assert SHORT or took <= AIM_OF_BOUND * bound * NOISE
    shop.run("scale", "--end", "test", "--yes")


def test_switchover_of_the_writer(shop: DatabaseShop, tell: Tell) -> None:
    """The writer is replaced; the switchover happens when it is drained."""
    writer, moments = shop.table(shop.tier("proxy")[0])["writer"], dict[tuple[str, str], float]()
    with writing(shop.layout) as orders:
        run = shop.start(
            "provision", "--replace", writer, "--yes",
            on_step=lambda run: moments.setdefault(run.steps[-1], time.monotonic()),
        )  # fmt: skip
        assert run.wait().code == 0, run
    ended = moments["drain", writer]
    lasted = gap_s(orders, ended - longest_of(run, "drain") - 1, ended + 1)
    tell(
        f"switchover of the writer: {lasted:.2f} s without an acknowledged order, {len(orders.refused)} refused in 4 "
        f"sessions = {lasted / AIM_HAND_OVER_S:.2f} × the aim of {AIM_HAND_OVER_S:g} s"
    )
    assert lasted <= AIM_HAND_OVER_S
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)


def test_recovery_after_a_full_crash(shop: DatabaseShop, tell: Tell) -> None:
    """All members lose power at once. The duration of galera-recover is measured."""
    members = shop.tier("db")
    with writing(shop.layout) as orders:
        for vm in members:
            shop.fault(do="kill", vm=vm.vmid)
        orders.done.set()
    eventually(lambda: {vm.status for vm in shop.tier("db")} == {"stopped"}, "one still runs", 30)
    for vm in members:
        shop.client.await_task(shop.client.call("POST", f"/nodes/{vm.node}/qemu/{vm.vmid}/status/start"))
    newest = ""

    def readable() -> bool:
        nonlocal newest
        run = shop.start("galera-recover").wait()
        refusals = {refusal["reference"] for refusal in run.report["refusals"]}
        newest = run.report["plan"]["changes"][0]["machine"] if run.report["plan"]["changes"] else ""
        return refusals == {"recovery-not-confirmed"}

    eventually(readable, "the databases cannot be read", READABLE_S)
    began = time.monotonic()
    shop.run("galera-recover", "--bootstrap", newest, "--yes")
    took = time.monotonic() - began
    tell(
        f"full-crash recovery of three members: {took:.0f} s, {OTHERS_RECOVERY_S / took:.1f} × sooner than the "
        f"{OTHERS_RECOVERY_S:g} s of mariadb-operator's documentation; {len(orders.acknowledged)} orders, 0 lost"
    )
    for vm in members:
        orders.expect_all_at(vm)
    assert took <= OTHERS_RECOVERY_S
