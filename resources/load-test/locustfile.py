"""The default scenario of `thems-jobs load-test`: shoppers in a WooCommerce shop. Copy it to write your own.

A shopper clicks every 5 to 15 seconds. Of ten visits, five only browse, two search, two fill a cart, and one orders.
The request named "order" counts as an order. Staging accepts cash on delivery, and sends no email.
"""

import html
import random
import sys
import time
from typing import Any

import requests
from locust import HttpUser, between, events, task

STORE = "/?rest_route=/wc/store/v1"
CUSTOMER = {
    "first_name": "Ada", "last_name": "Shopper", "address_1": "Main Street 1", "city": "Springfield",
    "email": "load-test@example.com", "phone": "5550100",
}  # fmt: skip
# WooCommerce validates postcodes by country. Five digits pass in most others.
POSTCODES = {
    "PL": "00-001", "GB": "SW1A 1AA", "NL": "1012 AB", "CZ": "110 00", "SK": "811 01", "SE": "111 22", "PT": "1000-001",
    "CA": "K1A 0B1", "IE": "D02 AF30", "BR": "01001-000", "JP": "100-0001", "IN": "110001", "LI": "9490",
    **dict.fromkeys(("AT", "BE", "CH", "DK", "HU", "NO", "SI", "AU"), "1010"),
}  # fmt: skip
products: list[dict[str, Any]] = []
pages = {"cart": "/cart/", "checkout": "/checkout/"}


@events.init.add_listener
def read_catalog(environment: Any, **_: Any) -> None:
    """Find up to 100 products that can be bought, and the URLs of the cart and the checkout."""

    def fetch(path: str) -> list[dict[str, Any]]:
        try:
            found = requests.get(environment.host + path, timeout=60).json()
        except requests.RequestException:
            return []
        return found if isinstance(found, list) else []

    catalog = fetch(f"{STORE}/products&per_page=100&orderby=popularity&stock_status=instock")
    products[:] = [one for one in catalog if one["is_purchasable"] and (one["type"] == "simple" or one["variations"])]
    if not products:
        sys.exit("WooCommerce's Store API lists no product that can be bought. Give your own --scenario")
    for page in pages:
        for marker in (f"wp:woocommerce/{page}", f"[woocommerce_{page}]"):  # the block, or the shortcode
            if found := fetch(f"/?rest_route=/wp/v2/pages&_fields=link&search={marker}"):
                pages[page] = found[0]["link"]


class Shopper(HttpUser):
    """Each task is one visit, by a new visitor."""

    wait_time = between(5, 15)

    def on_start(self) -> None:
        self.client.headers.update({"User-Agent": "Mozilla/5.0 thems-load-test", "Accept": "text/html,*/*"})
        time.sleep(random.uniform(0, 10))

    def arrive(self, url: str, name: str) -> None:
        self.client.cookies.clear()
        self.client.get(url, name=name)

    def click(self, url: str, name: str) -> None:
        self.wait()
        self.client.get(url, name=name)

    @task(5)
    def browse(self) -> None:
        product = random.choice(products)
        self.arrive("/", "home")
        self.click(product["categories"][0]["link"] if product["categories"] else "/?post_type=product", "category")
        self.click(product["permalink"], "product")
        self.click(random.choice(products)["permalink"], "product")

    @task(2)
    def search(self) -> None:
        product = random.choice(products)
        word = random.choice(html.unescape(product["name"]).split() or ["dress"])
        self.arrive(f"/?post_type=product&s={requests.utils.quote(word)}", "search")  # type: ignore[attr-defined]
        self.click(product["permalink"], "product")

    @task(2)
    def fill_cart(self) -> dict[str, Any] | None:
        """Return the cart with its nonce, or None if the product could not be added."""
        product = random.choice(products)
        self.arrive(product["permalink"], "product")
        self.wait()
        nonce = self.client.get(f"{STORE}/cart", name="cart API").headers.get("Nonce", "")
        cart = self.post("cart/add-item", "add to cart", nonce, choose_item(product))
        self.client.get(pages["cart"], name="cart")
        return cart and cart | {"nonce": nonce}

    @task(1)
    def order(self) -> None:
        if not (cart := self.fill_cart()):
            return
        self.click(pages["checkout"], "checkout")
        place = cart["billing_address"]
        address = place | CUSTOMER | {"postcode": POSTCODES.get(place["country"], "10115")}
        addresses = {"billing_address": address, "shipping_address": address}
        self.post("cart/update-customer", "address", cart["nonce"], addresses)
        self.wait()
        self.post("checkout", "order", cart["nonce"], addresses | {"payment_method": "cod"})

    def post(self, route: str, name: str, nonce: str, body: dict[str, Any]) -> dict[str, Any] | None:
        """Call the Store API. Return its response, or None after an error. Selling out is no failure."""
        headers = {"Nonce": nonce, "Accept": "application/json"}
        with self.client.post(f"{STORE}/{route}", json=body, headers=headers, name=name, catch_response=True) as reply:
            is_json = reply.headers.get("Content-Type", "").startswith("application/json")
            found: dict[str, Any] = reply.json() if is_json else {}
            if reply.ok and found:
                return found
            if "stock" in found.get("code", ""):
                reply.request_meta["name"] = "sold out"
                reply.success()
            else:
                reply.failure(f"HTTP {reply.status_code} {found.get('message', '')}".strip())
        return None


def choose_item(product: dict[str, Any]) -> dict[str, Any]:
    """Return a product or one of its variations, as cart/add-item takes it. An attribute may allow any value."""
    if not product["variations"]:
        return {"id": product["id"], "quantity": product["add_to_cart"].get("minimum", 1)}
    variation = random.choice(product["variations"])
    terms = {one["name"]: one["terms"] for one in product["attributes"]}
    chosen = [
        {"attribute": one["name"], "value": one["value"] or terms[one["name"]][0]["slug"]}
        for one in variation["attributes"]
    ]
    return {"id": variation["id"], "quantity": 1, "variation": chosen}
