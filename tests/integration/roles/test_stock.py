"""Concurrent orders never oversell with the released WooCommerce, and sold out means out of stock.

Run: WOOCOMMERCE=FOLDER make test-integration
"""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import count
from threading import Barrier
from typing import Any
from urllib.parse import urlencode

import pytest
import requests

from tests.support.look_alikes import run_plugin
from tests.support.loopback_buyers import OPEN, Buyer, run_galera_shop, run_web_servers
from tests.support.loopback_shop import LoopbackShop

pytestmark = [
    pytest.mark.timeout(3000),
    pytest.mark.woocommerce,
]

BUYERS, PIECES, ROUNDS = 12, 5, 20
# A plugin for these tests: /?stock=STEP&given=JSON runs one of its functions in a request of its own.
STEPS = r"""
namespace Steps;

function create(array $props, ?array $sizes): array {
    update_option('woocommerce_notify_no_stock_amount', $props['threshold'] ?? 0);
    $product = $sizes ? new \WC_Product_Variable() : new \WC_Product_Simple();
    $product->set_props(['name' => 'Coat', 'regular_price' => 90] + $props);
    $ids = [$product->save()];
    foreach ($sizes ?? [] as $size) {
        $variation = new \WC_Product_Variation();
        $variation->set_props(['parent_id' => $ids[0], 'regular_price' => 90] + $size);
        $ids[] = $variation->save();
    }
    return $ids;
}

// Change the stock as an order does. The request `$other` runs in full before this one's write number `$before`.
function change(int $id, int $by, int $before = -1, string $other = ''): void {
    add_filter('query', function ($query) use (&$before, $other) {
        if (preg_match('/^\s*(INSERT|UPDATE|DELETE|REPLACE)\b.*(post|term|lookup)/s', $query) && $before-- === 0) {
            $http = stream_context_create(['http' => ['header' => "Host: {$_SERVER['HTTP_HOST']}"]]);
            echo file_get_contents($other, false, $http) === false ? '' : 'true';
        }
        return $query;
    });
    $product = wc_get_product($id);
    wc_update_product_stock($product, abs($by), $by < 0 ? 'decrease' : 'increase');
    \WC_Data_Store::load('product')->update_product_sales($product->get_parent_id() ?: $id, -$by, 'increase');
}

function read(int ...$ids): array {
    global $wpdb;
    return array_map(function ($id) use ($wpdb) {
        $row = $wpdb->get_row("SELECT * FROM $wpdb->wc_product_meta_lookup WHERE product_id = $id");
        return [
            'quantity' => (int) get_post_meta($id, '_stock', true), 'lookup_quantity' => (int) $row->stock_quantity,
            'status' => get_post_meta($id, '_stock_status', true), 'lookup_status' => $row->stock_status,
            'hidden' => has_term('outofstock', 'product_visibility', $id),
        ];
    }, $ids);
}

isset($_GET['stock']) && add_action('wp_loaded', function () {
    $result = ("Steps\\{$_GET['stock']}")(...json_decode(wp_unslash($_GET['given']), true));
    exit($result ? json_encode($result) : '');
});
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with run_galera_shop(tmp_path_factory) as shop, run_plugin(shop, "steps", STEPS):
        yield shop


@pytest.fixture(scope="module")
def machines(shop: LoopbackShop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    with run_web_servers(shop, tmp_path_factory) as urls:
        yield urls


def locate_step(machine: str, step: str, *given: object) -> str:
    """Return the URL that runs a function of STEPS."""
    return f"{machine}/?{urlencode({'stock': step, 'given': json.dumps(given)})}"


def run_step(shop: LoopbackShop, machine: str, step: str, *given: object) -> Any:
    """Run a function of STEPS, and return its result or None."""
    host = shop.address.removeprefix("http://")
    response = requests.get(locate_step(machine, step, *given), headers={"Host": host}, timeout=120)
    assert response.ok, response.text
    return response.json() if response.text else None


def expect(quantity: int, status: str, hidden: bool | None = None) -> dict[str, object]:
    """Return what the step `read` gives for a consistent product."""
    hidden = status == "outofstock" if hidden is None else hidden
    return {"quantity": quantity, "lookup_quantity": quantity, "status": status, "lookup_status": status,
            "hidden": hidden}  # fmt: skip


def stock(quantity: int, **more: object) -> dict[str, object]:
    return {"manage_stock": True, "stock_quantity": quantity, **more}


@dataclass(frozen=True)
class Race:
    """Two concurrent changes, each (index, pieces). Index 0 is the product, and its variations follow."""

    product: dict[str, object]
    variations: list[dict[str, object]] | None
    first: tuple[int, int]
    second: tuple[int, int]
    expected: list[dict[str, object]]


OUT = expect(0, "outofstock")
SHARED_OUT = expect(0, "outofstock", hidden=False)  # WooCommerce hides only the parent that holds the stock
RACES = {
    "last two pieces": Race(stock(2), None, (0, -1), (0, -1), [OUT]),
    "order and cancellation": Race(stock(1), None, (0, -1), (0, 1), [expect(1, "instock")]),
    "cancellation and order": Race(stock(0), None, (0, 1), (0, -1), [OUT]),
    "backorders": Race(stock(2, backorders="yes"), None, (0, -1), (0, -1), [expect(0, "onbackorder")]),
    "threshold": Race(stock(5, threshold=3), None, (0, -1), (0, -1), [expect(3, "outofstock")]),
    "one variation": Race({}, [stock(2)], (1, -1), (1, -1), [OUT, OUT]),
    "one variation sold out, one restocked": Race(
        {}, [stock(1), stock(0)], (1, -1), (2, 1), [expect(0, "instock"), OUT, expect(1, "instock")]
    ),
    "stock of the parent": Race(stock(2), [{}, {}], (1, -1), (2, -1), [OUT, SHARED_OUT, SHARED_OUT]),
    "parent restocked": Race(stock(1), [{}], (1, -1), (1, 1), [expect(1, "instock"), expect(0, "instock")]),
}


@pytest.mark.parametrize("race", RACES.values(), ids=RACES)
def test_stock_status_follows_the_quantity(shop: LoopbackShop, machines: list[str], race: Race) -> None:
    """The second change runs before each write of the first in turn. Unmodified WooCommerce fails every race."""
    for before in count():
        ids = run_step(shop, machines[0], "create", race.product, race.variations)
        second = locate_step(machines[1], "change", ids[race.second[0]], race.second[1])
        if not run_step(shop, machines[0], "change", ids[race.first[0]], race.first[1], before, second):
            break
        assert run_step(shop, machines[0], "read", *ids) == race.expected, f"interleaved before write {before}"
    assert before > 2, "the changes were not interleaved"


def orders(buyer: Buyer) -> bool:
    """Return whether the shop accepted the order. Only a lack of stock is a reason not to."""
    answer = buyer.check_out()
    if buyer.classic:
        result = answer.json()
        assert result["result"] == "success" or "in stock" in result["messages"], result
        return bool(result["result"] == "success")
    assert answer.ok or "stock" in answer.json()["code"], answer.text
    return answer.ok


def test_no_item_is_sold_twice(shop: LoopbackShop, machines: list[str]) -> None:
    """Unmodified WooCommerce sells up to eight items from a stock of five. What a race leaves can be bought."""
    product = int(shop.php(OPEN))

    def come(number: int) -> Buyer:
        return Buyer(shop, machines[number % 2], product, number % 4 < 2)

    for _ in range(ROUNDS):
        shop.php(f"$p = wc_get_product({product}); $p->set_stock_quantity({PIECES}); $p->save();")
        together = Barrier(BUYERS)

        def buy(buyer: Buyer, together: Barrier = together) -> bool:
            together.wait()
            return orders(buyer)

        with ThreadPoolExecutor(BUYERS) as pool:
            sold = sum(pool.map(buy, list(pool.map(come, range(BUYERS)))))
        print(f"{sold} sold of {PIECES}")
        assert sold <= PIECES
        status = "instock" if sold < PIECES else "outofstock"
        assert run_step(shop, machines[0], "read", product) == [expect(PIECES - sold, status)]
        assert all(orders(come(number)) for number in range(PIECES - sold)), "a refused order still reserves an item"
        assert run_step(shop, machines[1], "read", product) == [expect(0, "outofstock")]
