"""The default scenario of `thems-jobs load-test`: shoppers in a WooCommerce shop. Copy it to write your own.

A shopper clicks every 5 to 15 seconds. Of ten visits, five only browse, two search, two fill a cart, and one orders.
Like a browser, it loads each page's styles and scripts once, and its mini-cart. Uploads never reach a web server.
The request named "order" counts as an order. Staging accepts cash on delivery, and sends no email.
"""

import html
import random
import re
import sys
import time
from typing import Any
from urllib.parse import urljoin, urlsplit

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
STATIC = re.compile(
    r"""<(?:script|img|link(?![^>]*rel=["']?(?:icon|prefetch)))\s[^>]*?(?:src|href)=["']"""
    r"""([^"']*/wp-(?:includes|content(?!/uploads/))/[^"']+)"""
)
STORE_URL = re.compile(r'"restUrl":"([^"]+)"')  # in the state of a block theme's mini-cart
MINI_CART = {"Content-Type": "application/json", "Cache-Control": "no-cache", "Accept": "*/*"}
static_until: dict[str, float] = {}  # by URL: how long the load balancers keep a static file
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
        self.loaded = set[str]()  # the browser's cache
        self.open(url, name)

    def click(self, url: str, name: str, **form: Any) -> str:
        self.wait()
        return self.open(url, name, **form)

    def open(self, url: str, name: str, **form: Any) -> str:
        """Load a page, or submit a form to it, with all that the browser then requests. Return the page."""
        response = self.client.request("POST" if form else "GET", url, name=name, data=form)
        page, referer = response.text or "", {"Referer": response.url or url}
        for file in {urljoin(response.url, html.unescape(one)) for one in STATIC.findall(page)} - self.loaded:
            self.loaded.add(file)
            # This load generator could not send all the requests that the load balancers answer.
            if urlsplit(file).netloc == urlsplit(self.host).netloc and static_until.get(file, 0) <= time.monotonic():
                static_until[file] = time.monotonic() + getattr(self.environment, "static_ttl_s", 0)
                self.client.get(file, name="static file")
        if "/stores/woocommerce/cart.js" in page and (api := STORE_URL.search(page)):
            self.client.get(
                api[1].replace("\\/", "/") + "wc/store/v1/cart", name="mini-cart", headers=MINI_CART | referer
            )
        elif "wc_cart_fragments_params" in page and (form or "fragments" not in self.loaded):
            self.loaded.add("fragments")
            self.client.post("/?wc-ajax=get_refreshed_fragments", name="mini-cart", headers=referer)
        return page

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
    def fill_cart(self) -> bool:
        """Return whether the product could be added. It may have sold out."""
        product = random.choice(products)
        self.arrive(product["permalink"], "product")
        self.click(product["permalink"], "add to cart", **fill_in_form(product))
        self.open(pages["cart"], "cart")
        return "woocommerce_items_in_cart" in self.client.cookies

    @task(1)
    def order(self) -> None:
        if not self.fill_cart():
            return
        self.click(pages["checkout"], "checkout")
        cart = self.client.get(f"{STORE}/cart", name="cart API")
        if not cart.ok:
            return
        place, nonce = cart.json()["billing_address"], cart.headers.get("Nonce", "")
        address = place | CUSTOMER | {"postcode": POSTCODES.get(place["country"], "10115")}
        addresses = {"billing_address": address, "shipping_address": address}
        self.post("cart/update-customer", "address", nonce, addresses)
        self.wait()
        if done := self.post("checkout", "order", nonce, addresses | {"payment_method": "cod"}):
            self.open(done["payment_result"]["redirect_url"], "confirmation")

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


def fill_in_form(product: dict[str, Any]) -> dict[str, Any]:
    """Return the add-to-cart form for a product or one of its variations. An attribute may allow any value."""
    form = {"add-to-cart": product["id"], "quantity": product["add_to_cart"].get("minimum", 1)}
    if not product["variations"]:
        return form
    variation, attributes = random.choice(product["variations"]), {one["name"]: one for one in product["attributes"]}
    for chosen in variation["attributes"]:
        attribute = attributes[chosen["name"]]
        key = attribute["taxonomy"] or requests.utils.quote(re.sub(r"[^\w]+", "-", chosen["name"]).strip("-"))  # type: ignore[attr-defined]
        form[f"attribute_{key.lower()}"] = chosen["value"] or attribute["terms"][0]["slug"]
    return form | {"variation_id": variation["id"]}
