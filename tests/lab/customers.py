"""Customers who order, pay through the fake PayU and upload, and a ledger of what the shop has acknowledged to them."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, field
from itertools import cycle
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import requests

from tests.lab.old_woocommerce import NewShop
from tests.lab.wordpress_shop import PAGE_S, Browser, picture, upload
from tests.payu.buyers import payu_order
from tests.payu.fake_payu import PayU, PointOfSale, payu_server
from tests.support.old_site import PREFIX
from thems_jobs.lab.layout import ROUTER_ADDRESS
from thems_jobs.lab.shoppers import STORE, TEST_CUSTOMER
from thems_jobs.netns import use_network

PAYU = f"{ROUTER_ADDRESS}:8090"  # in the lab's own network, so it is always free
POS = PointOfSale("300746", "EUR", "a-second-key", "a-client-secret")
ORDER_S, UPLOAD_S, RESEND_S = 5, 20, 60  # pauses. PayU first resends a notification after a minute
PICTURE = picture(600, 400)


@dataclass
class Ledger:
    """The Unix time at which each order (by ID) and upload (by path) was acknowledged, and PayU's own books."""

    orders: dict[str, float] = field(default_factory=dict)
    uploads: dict[str, float] = field(default_factory=dict)
    payments: dict[str, str] = field(default_factory=dict)  # PayU's ID: the order's
    unconfirmed: dict[str, float] = field(default_factory=dict)  # PayU's ID: when its notification is next sent
    at_payu: dict[str, dict[str, Any]] = field(default_factory=dict)
    written_off: list[str] = field(default_factory=list)  # orders and uploads that a job has reported as lost


@dataclass
class Customers:
    """`failures` describes each request that failed."""

    shop: NewShop
    ledger: Ledger
    payu: PayU
    failures: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._methods, self._editor = cycle(("thems_payu", "cod")), Browser(self.shop)

    def buy(self) -> None:
        """Browse, order, and pay every other order."""
        with Browser(self.shop, cached=True) as browser:

            def call(method: str, path: str, **body: object) -> requests.Response:
                response = browser.request(method, f"{browser.computer}{path}", json=body or None, timeout=PAGE_S)
                assert response.ok, f"{method} {path}: HTTP {response.status_code} {response.text[:200]}"
                return response

            call("GET", "/")
            product = call("GET", f"{STORE}/products").json()[0]["id"]
            browser.headers["Nonce"] = call("GET", f"{STORE}/cart").headers["Nonce"]
            call("POST", f"{STORE}/cart/add-item", id=product, quantity=1)
            addresses, method = (
                dict.fromkeys(("billing_address", "shipping_address"), TEST_CUSTOMER),
                next(self._methods),
            )
            order = call("POST", f"{STORE}/checkout", payment_method=method, **addresses).json()
        self.ledger.orders[str(order["order_id"])] = time.time()
        if method == "thems_payu":
            self.payu.pay(payment := payu_order(order["payment_result"]["redirect_url"]))
            self.ledger.payments[payment], self.ledger.unconfirmed[payment] = str(order["order_id"]), 0

    def notify(self, due_at: float = 0) -> None:
        """Send PayU's notifications that are due now, or by a Unix time. Only HTTP 200 ends their repeats."""
        for payment in [one for one, at in [*self.ledger.unconfirmed.items()] if at <= (due_at or time.time())]:
            self.ledger.unconfirmed[payment], body = time.time() + RESEND_S, self.payu.notification(payment)
            with Browser(self.shop) as browser:
                url = self.payu.orders[payment]["notifyUrl"].replace(self.shop.layout.shop, browser.computer)
                status = browser.post(url, body, headers=self.payu.signed(POS.id, body), timeout=PAGE_S).status_code
            assert status in (200, 202), f"PayU's notification: HTTP {status}"
            if status == 200:
                del self.ledger.unconfirmed[payment]

    def upload(self) -> None:
        """Upload an image. Log in first if there is no session, as after an incident."""
        response = upload(self._editor, name := f"hat-{time.time_ns()}.png", PICTURE)
        if response.status_code in (401, 403):
            self._editor = Browser(self.shop)
            self._editor.log_in(self.shop, "owner", "a-long-one")
            response = upload(self._editor, name, PICTURE)
        assert response.status_code == 201, f"upload: HTTP {response.status_code} {response.text[:200]}"
        self.ledger.uploads[urlsplit(response.json()["source_url"]).path] = time.time()

    @contextmanager
    def trading(self) -> Iterator[None]:
        """Buy, notify and upload during the block."""
        done = threading.Event()

        def repeat(act: Callable[[], None], pause_s: float) -> None:
            while not done.is_set():
                try:
                    act()
                except (AssertionError, IndexError, requests.RequestException) as error:  # IndexError: no product
                    self.failures.append(f"{time.strftime('%T')} {error}")
                done.wait(pause_s)

        with ThreadPoolExecutor() as threads:
            running = threads.map(repeat, (self.buy, self.notify, self.upload), (ORDER_S, 1, UPLOAD_S))
            try:
                yield
            finally:
                done.set()
            list(running)

    def write_off(self, since: float, uploads_since: float = 0.0) -> list[str]:
        """Give up and return the missing orders and uploads after a Unix time. Uploads may have their own."""
        later = {one for one, at in self.ledger.orders.items() if at >= since}
        later |= {one for one, at in self.ledger.uploads.items() if at >= (uploads_since or since)}
        self.ledger.written_off += (lost := sorted(self.find_missing() & later))
        return lost

    def find_missing(self) -> set[str]:
        """Return the acknowledged orders and uploads that the shop lacks and has not reported."""
        missing = self.ledger.orders.keys() - self._read_statuses().keys()
        with Browser(self.shop) as browser:
            missing |= {path for path in self.ledger.uploads if browser.visit("GET", path).content != PICTURE}
        return missing - {*self.ledger.written_off}

    def find_unbooked(self) -> dict[str, str]:
        """Return the payments that have not made their order paid and are not flagged, with their orders."""
        with suppress(AssertionError):
            self.notify(due_at=time.time() + RESEND_S)
        flagged = self.shop.query(f"SELECT payu_id FROM {PREFIX}thems_payu_payments WHERE problem != ''")  # noqa: S608
        statuses, lost = self._read_statuses(), self.ledger.written_off
        return {
            payment: order
            for payment, order in self.ledger.payments.items()
            if not ((payment,) in flagged if order in lost else statuses.get(order) == "wc-processing")
        }

    def _read_statuses(self) -> dict[str, str]:
        rows = self.shop.query(f"SELECT id, status FROM {PREFIX}wc_orders")  # noqa: S608
        return {str(number): status for number, status in rows}


@contextmanager
def open_ledger(shop: NewShop, file: Path) -> Iterator[Customers]:
    """Yield the customers of the ledger in `file`, with PayU running. Save the ledger afterwards."""
    ledger = Ledger(**json.loads(file.read_text())) if file.exists() else Ledger()
    with ExitStack() as stack:
        with use_network(shop.layout.netns):
            payu = stack.enter_context(payu_server(ROUTER_ADDRESS, int(PAYU.partition(":")[2])))
        payu.points_of_sale[POS.id], payu.orders = POS, ledger.at_payu
        payu.notifies = False  # it could not resolve the shop's name
        yield Customers(shop, ledger, payu)
    file.write_text(json.dumps(asdict(ledger)))
