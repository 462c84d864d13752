"""Simulated shoppers. They place orders in the lab's shop and record which ones it acknowledged."""

import random
import re
import threading
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

import pymysql
import requests
from pymysql.constants.ER import LOCK_WAIT_TIMEOUT

from thems_jobs.lab.acme_server import get_root_certificate_path
from thems_jobs.lab.http_adapter import HostHeaderAdapter, resolve_url
from thems_jobs.lab.layout import LabLayout

TIMEOUT_S = 15.0
STORE = "/wp-json/wc/store/v1"  # the WooCommerce Store API
PRODUCT = re.compile(r'name="product" value="([a-z0-9-]+)"')
TOKEN = re.compile(r'name="token" value="([0-9a-f]{32})"')
ORDERED = re.compile(r"[?&]order=([0-9]+)$")
TEST_CUSTOMER = {
    "first_name": "Ada", "last_name": "Shopper", "address_1": "ul. Prosta 1", "city": "Warszawa", "postcode": "00-001",
    "country": "PL", "email": "shopper@example.com",
}  # fmt: skip


def execute_causal_read(cursor: pymysql.cursors.Cursor, query: str, values: tuple[object, ...] | None = None) -> None:
    """Run a query that sees all earlier commits. Each attempt waits a second for them (repl.causal_read_timeout)."""
    cursor.execute("SET SESSION wsrep_sync_wait = 1")
    for attempts_left in reversed(range(30)):
        try:
            cursor.execute(query, values)
        except pymysql.OperationalError as error:
            if error.args[0] != LOCK_WAIT_TIMEOUT or not attempts_left:
                raise
        else:
            return


@dataclass
class Orders:
    """The results of the shoppers' orders. `acknowledged` holds WooCommerce order ids, or the demo shop's tokens."""

    acknowledged: list[str] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)
    query: str = "SELECT token FROM wp_thems_orders"  # lists the orders in the database

    def find_lost(self, layout: LabLayout) -> set[str] | None:
        """Return the acknowledged orders that are missing from the database or duplicated; None if it is away."""
        try:
            stored = self._count_stored(layout)
        except (pymysql.MySQLError, OSError) as error:
            self.failures[f"the database at {layout.database_vip} did not list the orders: {error}"] += 1
            return None
        return {order for order in self.acknowledged if stored[order] != 1}

    def _count_stored(self, layout: LabLayout) -> Counter[str]:
        password = layout.database_passwords[1].read_text().strip()
        with (
            pymysql.connect(
                host=layout.database_vip, user="shop", password=password, database="shop",
                ssl_ca=str(layout.database_ca), read_timeout=TIMEOUT_S, write_timeout=TIMEOUT_S,
            ) as connection,
            connection.cursor() as cursor,
        ):  # fmt: skip
            execute_causal_read(cursor, self.query)
            return Counter(str(order) for (order,) in cursor.fetchall())

    def format_summary(self, lost: set[str] | None) -> list[str]:
        """Format the failures and order counts as lines for the terminal. `lost` is the result of find_lost()."""
        total = len(self.acknowledged)
        stored = "not checked against" if lost is None else f"{total - len(lost):,} of them in"
        return [
            *(f"{times:,} times: {failure}" for failure, times in self.failures.items()),
            f"{total:,} orders acknowledged, {stored} the database.",
        ]


def run_shopper(layout: LabLayout, stop: threading.Event, orders: Orders, pause_s: float) -> None:
    """Browse, fill the cart and order, repeatedly, until `stop` is set."""
    while not stop.is_set():
        visit = _ShopperSession(layout, orders, stop)
        if page := visit.request("GET", "/"):
            try:
                if "/plugins/woocommerce/" in page.text:
                    visit.buy_at_woocommerce()
                else:
                    visit.buy(PRODUCT.findall(page.text))
            except (ValueError, LookupError, TypeError) as error:  # such as an error page with status 200
                orders.failures[f"unexpected response: {type(error).__name__}"] += 1
        stop.wait(pause_s)


class _ShopperSession:
    """One browser with its cookies."""

    def __init__(self, layout: LabLayout, orders: Orders, stop: threading.Event) -> None:
        self._orders, self._stop, self._session = orders, stop, requests.Session()
        self._session.mount("https://", HostHeaderAdapter())
        self._session.trust_env = False  # otherwise REQUESTS_CA_BUNDLE would override the lab's CA
        self._session.headers["User-Agent"] = "thems-jobs-shopper"
        self._ca_file = get_root_certificate_path(layout)
        self._set_base_url(layout.shop)

    def _set_base_url(self, shop: str) -> None:
        """Use this shop URL for all further requests."""
        host, port = resolve_url(shop)
        self._base = f"{urlsplit(shop).scheme}://{host}:{port}"
        self._session.headers["Host"] = urlsplit(shop).netloc
        self._session.verify = str(self._ca_file) if self._ca_file.exists() else True

    def request(
        self, method: str, path: str, form: Mapping[str, str] | None = None, json: Mapping[str, Any] | None = None
    ) -> requests.Response | None:
        """Send a request and return the response. On failure, count it and return None."""
        url = f"{self._base}{path}"
        try:
            response = self._session.request(
                method, url, data=form, json=json, timeout=TIMEOUT_S, allow_redirects=False
            )
        except requests.RequestException as error:
            self._orders.failures[f"{method} {path}: {type(error).__name__}"] += 1
            return None
        if response.status_code == requests.codes.moved_permanently and self._base.startswith("http:"):  # to HTTPS
            self._set_base_url(response.headers["Location"])
            return self.request(method, path, form, json)
        if response.status_code not in ((303,) if form else (200, 201)):
            self._orders.failures[f"{method} {path}: HTTP {response.status_code}"] += 1
            return None
        return response

    def buy(self, products: list[str]) -> None:
        """Order one of these products in the demo shop."""
        if not products:
            self._orders.failures["the shop shows no products"] += 1
            return
        self.request("POST", "/", {"thems": "add", "product": random.choice(products)})  # noqa: S311 (test data)
        cart = self.request("GET", "/cart/")
        if token := TOKEN.search(cart.text if cart else ""):
            self._order(token[1])

    def _order(self, token: str) -> None:
        """Check out, retrying on failure as a customer would. The token makes the order idempotent."""
        form = {"thems": "order", "token": token, "name": "Ada Shopper", "email": TEST_CUSTOMER["email"]}
        while True:
            response = self.request("POST", "/cart/", form)
            if response and ORDERED.search(response.headers["Location"]):
                self._orders.acknowledged.append(token)
                return
            if response:
                self._orders.failures[f"not ordered: {urlsplit(response.headers['Location']).query}"] += 1
            if self._stop.wait(0.5):
                return

    def buy_at_woocommerce(self) -> None:
        """Order a random product through the WooCommerce Store API."""
        # The table depends on a setting that WooCommerce writes when wp-admin is first opened.
        self._orders.query = "SELECT id FROM wp_wc_orders UNION SELECT ID FROM wp_posts WHERE post_type = 'shop_order'"
        products, cart = self.request("GET", f"{STORE}/products"), self.request("GET", f"{STORE}/cart")
        if not products or not cart or not products.json():
            self._orders.failures["the Store API returned no products or no cart"] += 1
            return
        self._session.headers["Nonce"] = cart.headers["Nonce"]
        chosen = random.choice(products.json())["id"]  # noqa: S311 (test data)
        if self.request("POST", f"{STORE}/cart/add-item", json={"id": chosen, "quantity": 1}):
            paid = {"billing_address": TEST_CUSTOMER, "shipping_address": TEST_CUSTOMER, "payment_method": "cod"}
            if response := self.request("POST", f"{STORE}/checkout", json=paid):
                self._orders.acknowledged.append(str(response.json()["order_id"]))
