"""Demand jumps fivefold without notice: with and without autoscaling, on web servers with capped CPU."""

import json
import os
import signal
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.bench.bench_lab import BEFORE, BOOT_S, CLONE_S, CLONE_SLOTS, NOISE, Tell
from tests.bench.cpu_limits import cap_php
from tests.lab.crowd import crowding, list_backends, measure_pages_s
from tests.lab.database_shop import DatabaseShop
from tests.lab.stages import restore

pytestmark = [pytest.mark.lab, pytest.mark.timeout(3600)]

SEARCH = "/?s=dress"
CORES, STANDBY = 0.15, 6  # of each web server's PHP; VMs in the warm pool
QUIET, JUMP = 0.45, 5  # the utilization before the jump
ENOUGH = int(BEFORE * QUIET * JUMP) + 1
RUSH_S = float(os.environ.get("RUSH_S", 600))
AIM_WAITING = 0.15
MAX_WAITING, MAX_BOOTS = 0.3, 2.2  # see "Missed targets" in README.md


@dataclass(frozen=True)
class Rush:
    """What the shoppers experienced after the jump."""

    waited_s: float
    failed: int
    enough_after_s: float  # until ENOUGH servers had their full weight
    most: int  # servers


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    with restore("wordpress", tmp_path_factory.mktemp("shop")) as shop:
        shop.fault(do="latencies", clone_s=CLONE_S, boot_s=BOOT_S, clone_slots_per_storage=CLONE_SLOTS)
        yield shop


def write_platform(shop: DatabaseShop) -> Path:
    return shop.platform_with({"tiers.web.warm_pool": STANDBY, "autoscaling.maximum": BEFORE + STANDBY})


def play_rush(shop: DatabaseShop, shoppers: int) -> Rush:
    with crowding(shop, SEARCH) as crowd:
        crowd.grow_to(shoppers)
        time.sleep(40)
        assert (crowd.waited_s, len(list_backends(shop))) == (0, BEFORE), "the shop was overloaded before the jump"
        crowd.grow_to(JUMP * shoppers)
        began, enough_after_s, most = time.monotonic(), float("inf"), 0
        while (elapsed_s := time.monotonic() - began) < RUSH_S:
            most = max(most, sum(weight == 100 for weight in list_backends(shop).values()))
            enough_after_s = min(enough_after_s, elapsed_s) if most >= ENOUGH else enough_after_s
            time.sleep(0.5)
        failed = sum(count for status, count in crowd.statuses.items() if status not in (200, 429))
        return Rush(crowd.waited_s, failed, enough_after_s, most)


def test_a_fivefold_jump(shop: DatabaseShop, tell: Tell) -> None:
    platform = write_platform(shop)
    shop.run("warm-pool", "--yes", platform=platform)
    vmids = {vm.name: vm.vmid for vm in shop.vms()}
    with cap_php(shop, CORES, lambda: {vmids[name] for name in list_backends(shop)}):
        capacity = measure_pages_s(shop, SEARCH, 2 * BEFORE, 20)
        shoppers = round(QUIET * capacity * 10)
        run = shop.start("autoscale", "--loop-minutes", "30", "--yes", platform=platform)
        on = play_rush(shop, shoppers)
        run.send(signal.SIGTERM)
        print(run.wait().said)
        assert run.report_dir
        first = json.loads((run.report_dir / "scale-1" / "report.json").read_text())
        shop.run("scale", "--end", first["command"].split("--event ")[1].split()[0], "--yes")
        off = play_rush(shop, shoppers)  # second: the waiting room stays open for a minute after it
    boots = sorted(step["seconds"] for step in first["steps"] if step["action"] == "await-boot")
    boot_s = boots[len(boots) // 2]
    tell(
        f"{shoppers} → {JUMP * shoppers} shoppers for {RUSH_S:.0f} s: {on.waited_s:,.0f} s in the waiting room, "
        f"without autoscaling {off.waited_s:,.0f} s: {on.waited_s / off.waited_s:.2f} ×, aim ≤ {AIM_WAITING:g}. "
        f"{ENOUGH} servers serve after {on.enough_after_s:.0f} s, of which a boot takes {boot_s:.0f} s; "
        f"at most {on.most}. Failed requests: {on.failed}, without autoscaling {off.failed}"
    )
    assert on.failed == 0
    assert on.waited_s <= MAX_WAITING * NOISE * off.waited_s
    assert on.enough_after_s <= MAX_BOOTS * NOISE * boot_s
