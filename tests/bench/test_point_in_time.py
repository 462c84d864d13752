"""What binlog archiving costs and saves, on lab VMs with the released WooCommerce and the archive on MinIO."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.lab.archiving_shop import ArchivingShop, find_window_end, format_moment, pass_a_second, with_archive
from tests.lab.orders import connect, find_writer, writing
from tests.lab.shop import Vm
from tests.lab.wordpress_shop import install_shop
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs.lab.shoppers import Orders, run_shopper
from thems_jobs.netns import use_network

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(3600),
    pytest.mark.woocommerce,
]

ORDERS, WARM_UP = 60, 10
TIERS = ("db", "store", "web")
AIM_LOST_S, AIM_ORDER, AIM_REPLAY = 10.0, 1.1, 0.5
OFF = "/etc/mysql/mariadb.conf.d/99-no-binlog.cnf"


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ArchivingShop]:
    with with_archive(tmp_path_factory.mktemp("shop")) as archiving:
        install_shop(archiving, "--parts", WOOCOMMERCE)
        yield archiving


def read_cpu_s(shop: ArchivingShop, vm: Vm, *units: str) -> float:
    """Return the CPU seconds of these systemd units."""
    output = shop.ssh(vm, "systemctl", "show", "--value", "--property=CPUUsageNSec", *units)
    return sum(int(word) for word in output.split() if word.isdigit()) / 1e9


def place_orders(shop: ArchivingShop, count: int) -> int:
    """Have two shoppers order without a pause. Return the number of orders."""
    orders, stop = Orders(), threading.Event()

    def buy() -> None:
        with use_network(shop.layout.netns):
            run_shopper(shop.layout, stop, orders, 0)

    def is_over() -> bool:
        assert len(orders.acknowledged) >= count or any(shopper.done() for shopper in shoppers), orders.failures
        return True

    with ThreadPoolExecutor(2) as pool:
        shoppers = [pool.submit(buy) for _ in range(2)]
        try:
            eventually(is_over, "too few orders", 900)
        finally:
            stop.set()
    for shopper in shoppers:
        shopper.result()
    return len(orders.acknowledged)


def measure_orders(shop: ArchivingShop) -> dict[str, float]:
    """Return the CPU seconds for one order: of the writer's server, and of each tier's services."""
    writer = shop.vm(find_writer(shop.layout))
    assert writer

    def read_all() -> dict[str, float]:
        tiers = {tier: sum(read_cpu_s(shop, vm, "system.slice") for vm in shop.tier(tier)) for tier in TIERS}
        return tiers | {"writer": read_cpu_s(shop, writer, "mariadb.service")}

    before = read_all()
    count = place_orders(shop, ORDERS)
    return {name: (after - before[name]) / count for name, after in read_all().items()} | {"orders": count}


def restart_members(shop: ArchivingShop, archiving: bool) -> None:
    """Restart the members in turn, with or without the binlog and its archiver, and warm them up."""
    switch = f"rm -f {OFF}; pkill -CONT -x thems-binlog"
    if not archiving:
        switch = f'printf "[mysqld]\\nskip_log_bin\\n" > {OFF}; pkill -STOP -x thems-binlog'
    for vm in shop.tier("db"):
        shop.ssh(vm, f"sudo sh -ec '{switch}; systemctl restart mariadb'")
    eventually(lambda: shop.start("galera-health").wait().code == 0, "unhealthy", 90)
    place_orders(shop, WARM_UP)


def measure_replay_s(shop: ArchivingShop, moment: int, file: Path) -> float:
    """Return the CPU seconds of a temporary VM that unpacks the backup, replays, checks all tables and exports one."""
    command = ("restore", "--to", format_moment(moment), "--export", str(file), "--table", "wp_users", "--yes")
    run = shop.start(*command).until_step("converge", within_s=600)
    vm = shop.vm(run.steps[-1][1])
    assert vm
    shop.fault(do="lock", vm=vm.vmid, lock="backup")  # the lock keeps it running after the replay
    before = read_cpu_s(shop, vm, "system.slice", "user.slice")
    run.until_step("replay", within_s=600)
    after = read_cpu_s(shop, vm, "system.slice", "user.slice")
    shop.fault(do="lock", vm=vm.vmid, lock=None)
    assert run.wait().code == 0, run
    return after - before


def test_the_cost_of_archiving_and_of_a_replay(shop: ArchivingShop, tell: Tell, tmp_path: Path) -> None:
    restart_members(shop, archiving=False)
    without = [measure_orders(shop)]
    restart_members(shop, archiving=True)
    shop.run("backup", "--yes")
    empty_s = measure_replay_s(shop, pass_a_second(), tmp_path / "empty.sql")
    archiving = [measure_orders(shop), measure_orders(shop)]
    replay_s = measure_replay_s(shop, pass_a_second(), tmp_path / "full.sql")
    restart_members(shop, archiving=False)
    without.append(measure_orders(shop))
    restart_members(shop, archiving=True)

    def compare(*names: str) -> float:
        on, off = (sum(one[name] for one in rounds for name in names) for rounds in (archiving, without))
        tell(f"an order's CPU on {' + '.join(names)}: {on / 2:.3f} s, without it {off / 2:.3f} s: {on / off:.2f} ×")
        return on / off

    compare("db")
    whole, original_s = compare(*TIERS), sum(one["writer"] * one["orders"] for one in archiving)
    tell(
        f"replay of {sum(one['orders'] for one in archiving):.0f} orders: {replay_s:.1f} s, of which {empty_s:.1f} s "
        f"are for the backup; the writer took {original_s:.1f} s: {(replay_s - empty_s) / original_s:.2f} ×"
    )
    assert whole <= AIM_ORDER * NOISE
    assert replay_s - empty_s <= AIM_REPLAY * NOISE * original_s


def test_the_orders_lost_when_all_database_nodes_are_destroyed(shop: ArchivingShop, tell: Tell) -> None:
    shop.run("backup", "--yes")
    with writing(shop.layout, sessions=2) as orders:
        orders.done.wait(23)
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda vm: shop.fault(do="kill", vm=vm.vmid), shop.tier("db")))
        orders.done.set()
    shop.remove("db")
    began = time.monotonic()
    shop.run("provision", "--yes")
    provisioned = time.monotonic()
    shop.run("restore", "--to", find_window_end(shop.run("restore", "--list").output), "--yes")
    ended = time.monotonic()
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT session, number FROM orders WHERE run = %s", (orders.run,))
        found = set(cursor.fetchall())
    lost = [at for at, session, number in orders.acknowledged if (session, number) not in found]
    lost_s = orders.acknowledged[-1][0] - min(lost) if lost else 0.0
    tell(
        f"all database nodes destroyed: {lost_s:.1f} s of orders lost; new nodes after {provisioned - began:.0f} s, "
        f"restored after {ended - began:.0f} s"
    )
    assert lost_s <= AIM_LOST_S
