"""The released WooCommerce on a Galera cluster and two web servers, and shoppers who buy there."""

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest
import requests

from tests.support.loopback_galera import loopback_galera
from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.web_lab import WebLab

ADA = {"first_name": "Ada", "last_name": "L", "address_1": "Street 1", "city": "Berlin", "postcode": "10115",
       "country": "DE", "state": "", "email": "ada@example.com", "phone": "1"}  # fmt: skip
# PHP that opens the shop and prints the ID of its product.
OPEN = """
update_option('woocommerce_coming_soon', 'no');
update_option('woocommerce_notify_no_stock_amount', 0);
update_option('woocommerce_cod_settings', ['enabled' => 'yes']);
wp_insert_post(['post_type' => 'page', 'post_status' => 'publish', 'post_title' => 'Classic',
    'post_name' => 'classic-checkout', 'post_content' => '[woocommerce_checkout]']);
$product = new WC_Product_Simple();
$product->set_props(['name' => 'Dress', 'regular_price' => 90, 'manage_stock' => true, 'status' => 'publish']);
echo $product->save();
"""


@contextmanager
def run_galera_shop(folders: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    """Run a shop with read/write splitting on three database nodes."""
    with (
        loopback_galera(folders.mktemp("galera")) as cluster,
        loopback_shop(folders.mktemp("shop"), cluster.build_settings()) as shop,
    ):
        cluster.await_readers(*cluster.nodes[1:])
        yield shop


@contextmanager
def run_web_servers(shop: LoopbackShop, folders: pytest.TempPathFactory) -> Iterator[list[str]]:
    """Run two more web servers, and yield their URLs."""
    machines = [WebLab(folders.mktemp("web"), shop.release) for _ in range(2)]
    with ExitStack() as running:
        for machine in machines:
            (machine.home / "settings.json").write_bytes((shop.home / "settings.json").read_bytes())
            running.callback(machine.stop)
            machine.start()
        yield [machine.url for machine in machines]


class Buyer:
    """A shopper at the web server `url` with one item in the cart, who uses the classic or the block checkout."""

    def __init__(self, shop: LoopbackShop, url: str, product: int, classic: bool) -> None:
        self.url, self.product, self.classic = url, product, classic
        self.address = ADA
        self.browser = requests.Session()
        # Apache may close an idle connection during the wait for other shoppers.
        self.browser.headers.update({"Host": shop.address.removeprefix("http://"), "Connection": "close"})
        self.fill_cart()

    def fill_cart(self) -> None:
        store = f"{self.url}/wp-json/wc/store/v1/cart"
        self.nonce = self.browser.get(store, timeout=120).headers["Nonce"]
        piece, headers = {"id": self.product, "quantity": 1}, {"Nonce": self.nonce}
        added = self.browser.post(f"{store}/add-item", json=piece, headers=headers, timeout=120)
        assert added.status_code == 201, added.text
        self.token = added.headers["Cart-Token"]
        if self.classic:
            page = self.browser.get(f"{self.url}/classic-checkout/", timeout=120).text
            (self.nonce,) = re.findall(r'name="woocommerce-process-checkout-nonce" value="(\w+)"', page)

    def check_out(self, url: str = "", payment: str = "cod") -> requests.Response:
        """Place the order, at another web server if `url` names one."""
        url = url or self.url
        if self.classic:
            form = {f"billing_{key}": value for key, value in self.address.items()}
            form |= {"payment_method": payment, "woocommerce-process-checkout-nonce": self.nonce}
            return self.browser.post(f"{url}/?wc-ajax=checkout", data=form, timeout=300)
        given, headers = {"billing_address": self.address, "payment_method": payment}, {"Nonce": self.nonce}
        return self.browser.post(f"{url}/wp-json/wc/store/v1/checkout", json=given, headers=headers, timeout=300)
