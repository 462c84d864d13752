"""A load test's prediction for four web servers with capped CPU, against what four really serve."""

import time
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.bench.bench_lab import Tell
from tests.bench.cpu_limits import cap_php
from tests.lab.crowd import VIP, list_backends
from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect
from tests.lab.stages import restore
from tests.lab.wordpress_shop import install_shop
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs.clients.locust import LoadGenerator, Target
from thems_jobs.core.load_test import PRECISION, Limits, Stage, describe_stage
from thems_jobs.core.planners.shoppers import count_shoppers
from thems_jobs.core.record import TierCapacity
from thems_jobs.netns import use_network

pytestmark = [
    pytest.mark.lab,
    pytest.mark.timeout(3600),
    pytest.mark.woocommerce,
]

CORES, SERVERS, STAGE_S, AIM = 0.25, 4, 90, 0.2
LIMITS = Limits(5.0, 0.01)  # a quarter of a core is slow even when idle


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DatabaseShop]:
    with restore("database", tmp_path_factory.mktemp("shop")) as shop:
        install_shop(shop, "--parts", WOOCOMMERCE)
        shop.run("backup", "--yes")
        yield shop


def count_orders(shop: DatabaseShop) -> int:
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        return cursor.execute("SELECT ID FROM wp_posts WHERE post_type LIKE 'shop_order%'")


def predict(shop: DatabaseShop) -> int:
    """Run a load test. Return the shoppers that it predicts for SERVERS web servers and three database nodes."""
    run = shop.start("load-test", "--max-p95", str(LIMITS.p95_s), "--stage-seconds", str(STAGE_S), "--yes")
    run.until_step("converge", within_s=600)
    temporary = {vm.vmid for vm in shop.tier("web") if "phase-serving" not in vm.tags}
    with cap_php(shop, CORES, lambda: temporary):
        run.until_step("load-test", within_s=2400)
    assert run.wait().code == 0, run
    print(run.said, run.report_dir)
    tiers = {
        name: TierCapacity(own["shoppers"], own["serial_share"], "")
        for name, own in run.report["load_test"]["tiers"].items()
    }
    assert sum(stage["orders"] for stage in run.report["load_test"]["stages"]), "the scenario placed no order"
    return min(count_shoppers(tiers["web"], SERVERS), count_shoppers(tiers["db"], 3))


def measure(shop: DatabaseShop, predicted: int) -> int:
    """Return the most shoppers that the live shop serves within the limits, to a tenth of the prediction."""
    with use_network(shop.layout.netns), closing(LoadGenerator(None, Target(shop.layout.shop, VIP, 80))) as load:

        def run_stage(count: int) -> Stage:
            load.set_shoppers(count)
            time.sleep(STAGE_S / 3)
            load.fetch_stage()
            time.sleep(2 * STAGE_S / 3)
            return load.fetch_stage()

        run_stage(predicted // 2)  # carts take a minute to fill
        served = 0
        for count in range(round(0.8 * predicted), 2 * predicted, max(1, round(PRECISION * predicted))):
            print(describe_stage(stage := run_stage(count)), stage.errors)
            if not stage.passes(LIMITS):
                break
            served = count
        return served


def test_the_prediction_for_four_web_servers(shop: DatabaseShop, tell: Tell) -> None:
    predicted = predict(shop)
    assert count_orders(shop) == 0
    shop.scale_to(SERVERS)
    vmids = {vm.name: vm.vmid for vm in shop.tier("web")}
    with cap_php(shop, CORES, lambda: {vmids[name] for name in list_backends(shop)}):
        served = measure(shop, predicted)
    tell(f"{SERVERS} web servers: {predicted} shoppers predicted, {served} served; aim: within {100 * AIM:.0f} %")
    assert abs(predicted - served) <= AIM * served
