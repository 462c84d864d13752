"""Shoppers of the lab's shop: they fill carts and order, and know which orders the shop has acknowledged."""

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

from thems_jobs.lab.acme_server import get_root_certificate_path
from thems_jobs.lab.http_adapter import HostHeaderAdapter, resolve_url
from thems_jobs.lab.layout import LabLayout

DATABASE = "10.77.0.20"  # the VRRP address of its proxies
TIMEOUT_S = 15.0
STORE = "/wp-json/wc/store/v1"  # where WooCommerce takes orders of programs
PRODUCT = re.compile(r'name="product" value="([a-z0-9-]+)"')
TOKEN = re.compile(r'name="token" value="([0-9a-f]{32})"')
ORDERED = re.compile(r"[?&]order=([0-9]+)$")
TEST_CUSTOMER = {
    "first_name": "Ada", "last_name": "Shopper", "address_1": "ul. Prosta 1", "city": "Warszawa", "postcode": "00-001",
    "country": "PL", "email": "shopper@example.com",
}  # fmt: skip


@dataclass
class Orders:
    """What became of the shoppers' orders. `acknowledged`: WooCommerce's numbers, or the tokens of our own shop."""

    acknowledged: list[str] = field(default_factory=list)
    failures: Counter[str] = field(default_factory=Counter)
    asked: str = "SELECT token FROM wp_thems_orders"  # what finds them in the database

    def find_lost(self, layout: LabLayout) -> set[str]:
        """Return the orders that were acknowledged, but are not in the shop's database, or are there twice."""
        password = layout.database_passwords[1].read_text().strip()
        with (
            pymysql.connect(
                host=DATABASE, user="shop", password=password, database="shop", ssl_ca=str(layout.database_ca)
            ) as connection,
            connection.cursor() as cursor,
        ):  # fmt: skip
            cursor.execute("SET SESSION wsrep_sync_wait = 1")
            cursor.execute(self.asked)
            there = Counter(str(order) for (order,) in cursor.fetchall())
        return {order for order in self.acknowledged if there[order] != 1}

    def format_summary(self, lost: set[str]) -> list[str]:
        """Given the lost orders, return lines for people."""
        all_ = len(self.acknowledged)
        return [
            *(f"{times:,} times: {failure}" for failure, times in self.failures.items()),
            f"{all_:,} orders acknowledged, {all_ - len(lost):,} of them in the database.",
        ]


def run_shopper(layout: LabLayout, stop: threading.Event, orders: Orders, pause_s: float) -> None:
    """Be one shopper until `stop` is set: look, fill the cart, order."""
    while not stop.is_set():
        visit = _ShopperSession(layout, orders, stop)
        if page := visit.request("GET", "/"):
            if "/plugins/woocommerce/" in page.text:
                visit.buy_at_woocommerce()
            else:
                visit.buy(PRODUCT.findall(page.text))
        stop.wait(pause_s)


class _ShopperSession:
    """One browser with its cookies."""

    def __init__(self, layout: LabLayout, orders: Orders, stop: threading.Event) -> None:
        self._orders, self._stop, self._session = orders, stop, requests.Session()
        self._session.mount("https://", HostHeaderAdapter())
        self._session.trust_env = False  # or REQUESTS_CA_BUNDLE would count instead of the lab's authority
        self._session.headers["User-Agent"] = "thems-jobs-shopper"
        self._authority = get_root_certificate_path(layout)
        self._go_to(layout.shop)

    def _go_to(self, shop: str) -> None:
        """Ask for pages at this address of the shop from now on."""
        machine, port = resolve_url(shop)
        self._base = f"{urlsplit(shop).scheme}://{machine}:{port}"
        self._session.headers["Host"] = urlsplit(shop).netloc
        self._session.verify = str(self._authority) if self._authority.exists() else True

    def request(
        self, method: str, path: str, form: Mapping[str, str] | None = None, json: Mapping[str, Any] | None = None
    ) -> requests.Response | None:
        """Ask for a page; return None if that failed, which is counted."""
        url = f"{self._base}{path}"
        try:
            answer = self._session.request(method, url, data=form, json=json, timeout=TIMEOUT_S, allow_redirects=False)
        except requests.RequestException as error:
            self._orders.failures[f"{method} {path}: {type(error).__name__}"] += 1
            return None
        if answer.status_code == requests.codes.moved_permanently and self._base.startswith("http:"):  # to HTTPS
            self._go_to(answer.headers["Location"])
            return self.request(method, path, form, json)
        if answer.status_code not in ((303,) if form else (200, 201)):
            self._orders.failures[f"{method} {path}: HTTP {answer.status_code}"] += 1
            return None
        return answer

    def buy(self, products: list[str]) -> None:
        """Order one of these products in our own shop."""
        if not products:
            self._orders.failures["the shop shows no products"] += 1
            return
        self.request("POST", "/", {"thems": "add", "product": random.choice(products)})  # noqa: S311 (nobody is to be surprised)
        cart = self.request("GET", "/cart/")
        if token := TOKEN.search(cart.text if cart else ""):
            self._order(token[1])

    def _order(self, token: str) -> None:
        """Order what is in the cart. The token makes it one order, so what fails is tried again, as people do."""
        form = {"thems": "order", "token": token, "name": "Ada Shopper", "email": TEST_CUSTOMER["email"]}
        while True:
            answer = self.request("POST", "/cart/", form)
            if answer and ORDERED.search(answer.headers["Location"]):
                self._orders.acknowledged.append(token)
                return
            if answer:
                self._orders.failures[f"not ordered: {urlsplit(answer.headers['Location']).query}"] += 1
            if self._stop.wait(0.5):
                return

    def buy_at_woocommerce(self) -> None:
        """Order one of WooCommerce's products."""
        # Where they are depends on a setting that WooCommerce makes when somebody first opens its administration.
        self._orders.asked = "SELECT id FROM wp_wc_orders UNION SELECT ID FROM wp_posts WHERE post_type = 'shop_order'"
        products, cart = self.request("GET", f"{STORE}/products"), self.request("GET", f"{STORE}/cart")
        if not products or not cart or not products.json():
            self._orders.failures["the shop offers nothing"] += 1
            return
        self._session.headers["Nonce"] = cart.headers["Nonce"]
        chosen = random.choice(products.json())["id"]  # noqa: S311 (nobody is to be surprised)
        if self.request("POST", f"{STORE}/cart/add-item", json={"id": chosen, "quantity": 1}):
            paid = {"billing_address": TEST_CUSTOMER, "shipping_address": TEST_CUSTOMER, "payment_method": "cod"}
            if answer := self.request("POST", f"{STORE}/checkout", json=paid):
                self._orders.acknowledged.append(str(answer.json()["order_id"]))
