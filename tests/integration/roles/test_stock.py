"""Concurrent orders never oversell with the released WooCommerce. Run: WOOCOMMERCE=FOLDER make test-integration"""

import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from threading import Barrier

import pytest
import requests

from tests.support.loopback_shop import WOOCOMMERCE, LoopbackShop, loopback_shop
from tests.support.web_lab import WebLab

pytestmark = [
    pytest.mark.timeout(3000),
    pytest.mark.skipif(not WOOCOMMERCE, reason="WOOCOMMERCE is not set to a WooCommerce directory"),
]

BUYERS, PIECES, ROUNDS = 12, 5, 20
ADA = {"first_name": "Ada", "last_name": "L", "address_1": "Street 1", "city": "Berlin", "postcode": "10115",
       "country": "DE", "email": "ada@example.com", "phone": "1"}  # fmt: skip
OPEN = """
update_option('woocommerce_coming_soon', 'no');
update_option('woocommerce_cod_settings', ['enabled' => 'yes']);
wp_insert_post(['post_type' => 'page', 'post_status' => 'publish', 'post_title' => 'Classic',
    'post_name' => 'classic-checkout', 'post_content' => '[woocommerce_checkout]']);
$product = new WC_Product_Simple();
$product->set_props(['name' => 'Dress', 'regular_price' => 90, 'manage_stock' => true, 'status' => 'publish']);
echo $product->save();
"""


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with loopback_shop(tmp_path_factory.mktemp("shop")) as shop:
        yield shop


@pytest.fixture(scope="module")
def machines(shop: LoopbackShop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """The URLs of two web servers."""
    machines = [WebLab(tmp_path_factory.mktemp("web"), shop.release) for _ in range(2)]
    for machine in machines:
        (machine.home / "settings.json").write_bytes((shop.home / "settings.json").read_bytes())
        machine.start()
    yield [machine.url for machine in machines]
    for machine in machines:
        machine.stop()


@dataclass
class Buyer:
    """A shopper with one item in the cart, who orders through the classic or the block checkout."""

    browser: requests.Session
    url: str
    product: int
    classic: bool
    nonce: str = field(default="")

    def __post_init__(self) -> None:
        store = f"{self.url}/wp-json/wc/store/v1/cart"
        self.nonce = self.browser.get(store, timeout=120).headers["Nonce"]
        piece, headers = {"id": self.product, "quantity": 1}, {"Nonce": self.nonce}
        assert self.browser.post(f"{store}/add-item", json=piece, headers=headers, timeout=120).status_code == 201
        if self.classic:
            page = self.browser.get(f"{self.url}/classic-checkout/", timeout=120).text
            (self.nonce,) = re.findall(r'name="woocommerce-process-checkout-nonce" value="(\w+)"', page)

    def orders(self) -> bool:
        """Return whether the shop accepted the order."""
        self.browser.close()  # Apache may have closed the idle connection during the wait for other shoppers
        if self.classic:
            form = {f"billing_{key}": value for key, value in ADA.items()}
            form |= {"payment_method": "cod", "woocommerce-process-checkout-nonce": self.nonce}
            result = self.browser.post(f"{self.url}/?wc-ajax=checkout", data=form, timeout=300).json()
            assert result["result"] == "success" or "in stock" in result["messages"], result
            return bool(result["result"] == "success")
        given = {"billing_address": ADA, "payment_method": "cod"}
        url = f"{self.url}/wp-json/wc/store/v1/checkout"
        answer = self.browser.post(url, json=given, headers={"Nonce": self.nonce}, timeout=300)
        assert answer.ok or "stock" in answer.json()["code"], answer.text
        return answer.ok


def test_no_item_is_sold_twice(shop: LoopbackShop, machines: list[str]) -> None:
    """Unmodified WooCommerce sells up to eight items from a stock of five."""
    product = int(shop.php(OPEN))
    host = shop.address.removeprefix("http://")

    def come(number: int) -> Buyer:
        browser = requests.Session()
        browser.headers["Host"] = host
        return Buyer(browser, machines[number % 2], product, number % 4 < 2)

    for _ in range(ROUNDS):
        shop.php(f"$p = wc_get_product({product}); $p->set_stock_quantity({PIECES}); $p->save();")
        together = Barrier(BUYERS)

        def buy(buyer: Buyer, together: Barrier = together) -> bool:
            together.wait()
            return buyer.orders()

        with ThreadPoolExecutor(BUYERS) as pool:
            sold = sum(pool.map(buy, list(pool.map(come, range(BUYERS)))))
        left = int(shop.php(f"echo wc_get_product({product})->get_stock_quantity();"))
        print(f"{sold} sold of {PIECES}")
        assert (sold <= PIECES, left) == (True, PIECES - sold), f"{sold} sold of {PIECES}"
