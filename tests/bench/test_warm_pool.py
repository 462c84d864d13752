"""The time that the warm pool saves, against the version before it, on the same lab and in one run."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.bench.bench_lab import AFTER, BEFORE, NOISE, SHORT, Bench, Scaled, Tell
from tests.lab.database_shop import DatabaseShop, with_database
from tests.lab.orders import writing
from tests.lab.shop import Run, Shop, later
from tests.support.earlier_commits import install

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3000)]

EARLIER = "5a56c73"
AIM, AIM_OF_DEAD, AIM_OF_DATABASE, AIM_WITHOUT = 0.45, 0.5, 0.4, 0.95
NEW = AFTER - BEFORE
LISTED_S = 10.0  # Proxmox lists stopped VMs as running for this long; a real event comes later


@dataclass(frozen=True)
class Before:
    """The earlier version's durations."""

    event_s: float
    dead_s: float


def clones(run: Run) -> list[str]:
    return [step["target"] for step in run.report["steps"] if step["action"] == "clone"]


def scaled_by(shop: Shop, platform: Path | None = None) -> tuple[float, Run]:
    """Scale the web tier for an event; return the seconds from the command to its end, when all serve."""
    began = time.monotonic()
    run = shop.scale_to(AFTER, platform=platform)
    return time.monotonic() - began, run


def replaced_s(shop: Shop, tier: str, platform: Path | None = None) -> float:
    """Destroy a VM, as if it had been lost with its disk; return the seconds until its replacement serves."""
    vm = shop.tier(tier)[-1]
    path = f"/nodes/{vm.node}/qemu/{vm.vmid}"
    shop.client.call("PUT", f"{path}/config", protection=0)
    shop.client.await_task(shop.client.call("POST", f"{path}/status/stop"))
    shop.client.await_task(shop.client.call("DELETE", f"{path}?purge=1"))
    began = time.monotonic()
    shop.run("scale", "--expire", "--yes", platform=platform)  # as a scheduled run; it changes no other VM
    return time.monotonic() - began


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The earlier version, with one later fix: Proxmox lists the tokens of a user who has none as null."""
    program = install(EARLIER, tmp_path_factory.mktemp("earlier"))
    parser = program.parent / "src/thems_jobs/clients/proxmox/answers.py"
    parser.write_text(parser.read_text().replace('user.get("tokens", ())', 'user.get("tokens") or ()'))
    return program


@pytest.fixture(scope="module")
def before(bench: Bench, program: Path) -> Before:
    """The earlier version's durations for the same event and for a dead web server."""
    bench.shop.scale_to(BEFORE)  # `scaled` may have come first
    with bench.in_earlier_hands(program, "web") as earlier:
        event_s, _ = scaled_by(earlier)
        bench.expect_serving(AFTER)
        bench.shop.scale_to(BEFORE)
        dead_s = replaced_s(earlier, "web")
        bench.expect_serving(BEFORE)
    return Before(event_s, dead_s)


def test_an_event(bench: Bench, before: Before, scaled: Scaled, tell: Tell) -> None:
    bench.shop.scale_to(BEFORE)
    platform = bench.shop.with_ready(web=NEW)
    bench.shop.run("warm-pool", "--yes", platform=platform)
    seconds, run = scaled_by(bench.shop, platform)
    assert not clones(run)
    bench.expect_serving(AFTER)
    bench.shop.scale_to(BEFORE)
    ratio, without = seconds / before.event_s, scaled.seconds / before.event_s
    tell(
        f"event {BEFORE} → {AFTER}: before {before.event_s:.0f} s; {NEW} ready {seconds:.0f} s = {ratio:.2f} ×, "
        f"aim ≤ {AIM:g}; none ready {scaled.seconds:.0f} s = {without:.2f} ×, aim ≤ {AIM_WITHOUT:g}"
    )
    assert SHORT or ratio <= AIM * NOISE
    assert SHORT or without <= AIM_WITHOUT * NOISE


def test_a_dead_web_server(bench: Bench, before: Before, tell: Tell) -> None:
    platform = bench.shop.with_ready(web=1)
    bench.shop.run("warm-pool", "--yes", platform=platform)
    seconds = replaced_s(bench.shop, "web", platform)
    bench.expect_serving(BEFORE)
    ratio = seconds / before.dead_s
    tell(
        f"a dead web server is replaced after {seconds:.0f} s, before {before.dead_s:.0f} s: {ratio:.2f} ×; "
        f"aim ≤ {AIM_OF_DEAD:g}"
    )
    assert SHORT or ratio <= AIM_OF_DEAD * NOISE


@dataclass(frozen=True)
class Grown:
    """Scaling a cluster from three to five: seconds until all serve, and the longest gap between orders."""

    seconds: float
    gap_s: float
    clones: list[str]


def grown(shop: Shop, platform: Path | None = None) -> Grown:
    """Scale the database for an event while orders are written; none may be refused or lost."""
    time.sleep(LISTED_S)
    with writing(shop.layout) as orders:
        began = time.monotonic()
        run = shop.run("scale", "--tier", "db=5", "--event", "test", "--until", later(4), "--yes", platform=platform)
        seconds = time.monotonic() - began
    assert not orders.refused
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)
    shop.run("scale", "--end", "test", "--yes")
    return Grown(seconds, orders.longest_gap_s, clones(run))


@pytest.fixture(scope="module")
def grown_before(bench: Bench, program: Path) -> Grown:
    """The earlier version, with its own cluster, because the time to join also depends on the donors."""
    with bench.in_earlier_hands(program, "proxy", "db") as earlier:
        try:
            earlier.run("provision", "proxy", "db", "--yes")
            return grown(earlier)
        finally:
            DatabaseShop(earlier.layout, earlier.client, earlier.folder).remove_database()


@pytest.fixture(scope="module")
def database(bench: Bench) -> Iterator[DatabaseShop]:
    """The platform with a cluster of three behind two proxies."""
    with with_database(bench.shop, bench.shop.folder) as shop:
        yield shop


def test_a_database_from_three_to_five_under_writers(grown_before: Grown, database: DatabaseShop, tell: Tell) -> None:
    platform = database.with_ready(db=2)
    database.run("warm-pool", "--yes", platform=platform)
    before, after = grown_before, grown(database, platform)
    assert before.clones
    assert not after.clones
    ratio = after.seconds / before.seconds
    tell(
        f"database 3 → 5 under writers: {after.seconds:.0f} s with two ready, before {before.seconds:.0f} s: "
        f"{ratio:.2f} ×, aim ≤ {AIM_OF_DATABASE:g}; no order was refused, and they waited for {after.gap_s:.1f} s "
        f"at most, before {before.gap_s:.1f} s"
    )
    assert SHORT or ratio <= AIM_OF_DATABASE * NOISE


def test_a_dead_database(database: DatabaseShop, tell: Tell) -> None:
    """The earlier version could not do this automatically."""
    platform = database.with_ready(db=1)
    database.run("warm-pool", "--yes", platform=platform)
    with writing(database.layout) as orders:
        seconds = replaced_s(database, "db", platform)
    members = database.tier("db")
    assert len(members) == 3
    for vm in members:
        orders.expect_all_at(vm)
    tell(f"a dead database is replaced after {seconds:.0f} s; {len(orders.refused)} orders refused")
