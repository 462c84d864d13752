"""The statements and commits of one checkout with the released WooCommerce. They limit the orders per second."""

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pymysql
import pytest

from tests.bench.bench_lab import Tell
from tests.bench.shoppers import CHECKOUT, Shopper, fill_shop
from tests.support.loopback_shop import LoopbackShop, loopback_shop

pytestmark = pytest.mark.woocommerce

AIM = 0.75
WRITES = ("Com_insert", "Com_insert_select", "Com_update", "Com_replace", "Com_delete")  # each is its own commit
LAST_ORDER = """
$order = wc_get_orders(['limit' => 1, 'orderby' => 'ID'])[0];
$own = array_flip(['id', 'number', 'order_key', 'cart_hash', 'customer_id', 'date_created', 'date_modified']);
echo json_encode(array_diff_key($order->get_base_data(), $own) + [
    'meta' => array_values(preg_grep('/^_debug_log/', array_column($order->get_meta_data(), 'key'), PREG_GREP_INVERT)),
    'items' => $order->get_item_count(), 'notes' => count(wc_get_order_notes(['order_id' => $order->get_id()])),
]);
"""


def count_statements(shop: LoopbackShop) -> tuple[int, int]:
    """Return the database's statements and writes so far."""
    with closing(pymysql.connect(host="127.0.0.1", port=shop.database_port, user="shop", password="secret")) as session:
        cursor = session.cursor()
        cursor.execute("SHOW GLOBAL STATUS")
        status = dict(cursor.fetchall())
    reads = int(status["Com_select"]) + int(status["Com_show_fields"])
    writes = sum(int(status[name]) for name in WRITES)
    return reads + writes, writes


def measure_checkout(shopper: Shopper) -> tuple[int, int, Any]:
    """Make a purchase. Return the statements and commits of its checkout request, and the stored order."""
    counts = {name: count_statements(shopper.shop) for name in shopper.buy(shopper.number)}
    statements, commits = (now - then for now, then in zip(counts[CHECKOUT], counts["checkout page"], strict=True))
    return statements, commits, json.loads(shopper.shop.php(LAST_ORDER))


@pytest.mark.timeout(900)
def test_a_checkout_commits_less_than_with_woocommerces_trace(tmp_path: Path, tell: Tell) -> None:
    with loopback_shop(tmp_path) as shop:
        offset = fill_shop(shop, customers=3)
        url = f"http://127.0.0.1:{shop.port}"
        measure_checkout(Shopper(shop, url, offset, 0))  # the first order also fills caches
        statements, commits, order = measure_checkout(Shopper(shop, url, offset, 1))
        shop.php("update_option('woocommerce_logs_level_threshold', 'debug');")
        traced_statements, traced_commits, traced_order = measure_checkout(Shopper(shop, url, offset, 2))
    tell(
        f"a checkout: {statements} statements and {commits} commits; with WooCommerce's trace {traced_statements} and "
        f"{traced_commits}; commits {commits / traced_commits:.2f} ×; aim ≤ {AIM:g}"
    )
    assert order == traced_order
    assert commits <= AIM * traced_commits
