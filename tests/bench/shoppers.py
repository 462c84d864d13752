"""A WooCommerce shop with 2,000 products, and the requests of its shoppers."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import requests

from tests.support.loopback_buyers import ADA
from tests.support.loopback_shop import LoopbackShop

PRODUCTS, SIMPLE_PRODUCTS, CATEGORIES = 2000, 800, 20  # as in catalog.php
CHECKOUT = "checkout"
CUSTOMERS = """
foreach (range(0, %d) as $n) {
    wp_insert_user(['user_login' => "ada$n", 'user_pass' => 'secret', 'user_email' => "ada$n@example.com",
        'role' => 'customer']);
}
"""


def fill_shop(shop: LoopbackShop, customers: int) -> int:
    """Create the products and the customers. Product number N has the ID N * 1000 + the result."""
    shop.php(CUSTOMERS % customers)
    return int(shop.php(Path(__file__).with_name("catalog.php").read_text()))


@dataclass
class Shopper:
    """One visit to `url`, which is a web server or the load balancer.

    `number` selects the pages. Each generator yields the name of the request that it has completed.
    """

    shop: LoopbackShop
    url: str
    id_offset: int
    number: int
    browser: requests.Session = field(default_factory=requests.Session)

    def request(self, path: str, expected: str, method: str = "GET", **more: Any) -> requests.Response:
        """Send a request, and check that it succeeds and that the response contains `expected`."""
        headers = {"Host": self.shop.address.removeprefix("http://"), "Connection": "close", **more.pop("headers", {})}
        response = self.browser.request(
            method, self.url + path, headers=headers, timeout=100, allow_redirects=False, **more
        )
        assert response.ok, f"{path}: {response.status_code} {response.text[:300]}"
        assert expected in response.text, f"{path} lacks {expected!r}: {response.status_code} {response.text[:300]}"
        return response

    def browse(self) -> Iterator[str]:
        """Open a category, search, open a product, add an item to the cart and open the cart."""
        self.request(f"/product-category/line-{self.number % CATEGORIES}/", "/product/item-")
        yield "category"
        self.request(f"/?s={('coat', 'hat', 'scarf')[self.number % 3]}&post_type=product", "/product/item-")
        yield "search"
        self.request(f"/product/item-{1 + self.number * 617 % PRODUCTS}/", "single_add_to_cart_button")
        yield "product"
        item = 1 + self.number * 37 % SIMPLE_PRODUCTS
        self.request("/?wc-ajax=add_to_cart", "cart_hash", "POST", data={"product_id": item * 1000 + self.id_offset})
        yield "add to cart"
        self.request("/cart/", f"item-{item}")
        yield "cart"

    def buy(self, customer: int) -> Iterator[str]:
        """Browse, log in, order through the block checkout, and open the confirmation and the list of orders."""
        yield from self.browse()
        self.request("/wp-login.php", "", "POST", data={"log": f"ada{customer}", "pwd": "secret"})
        yield "login"
        page = self.request("/checkout/", "storeApiNonce").text
        yield "checkout page"
        nonce = re.findall(r"storeApiNonce: '(\w+)'", page)[0]
        given = {"billing_address": ADA, "payment_method": "cod"}
        url = "/wp-json/wc/store/v1/checkout"
        order = self.request(url, "processing", "POST", json=given, headers={"Nonce": nonce}).json()
        yield CHECKOUT
        self.request(order["payment_result"]["redirect_url"].removeprefix(self.shop.address), "has been received")
        yield "order received"
        self.request("/my-account/orders/", f"view-order/{order['order_id']}")
        yield "my orders"
