"""A real browser against a small local shop that is configured with its public URL."""

import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle
from urllib.parse import parse_qs

import pytest

from thems_jobs.clients import browser

SITE = "https://shop.example.com"
PAGES = {
    "/": """<h1>New in</h1><img src="/wp-content/uploads/hat.png"><script src="https://elsewhere.example/ad.js"></script>
            <form method="post"><button class="add_to_cart_button" name="add" value="hat">Add</button></form>""",
    "/cart/": """<h1>Your cart</h1><form method="post" class="thems-order">
                 <input name="name" autocomplete="billing name"><input name="email" type="email" autocomplete="email">
                 <button name="thems" value="order">Order</button></form>""",
    "/red/": "<body style='background: red'>",
    "/broken/": "<script>missingFunction()</script><img src='/gone.png'>",
    "/ajax/": "<script>fetch('/gone/?wc-ajax=add_to_cart&_wpnonce=1')</script><iframe src='/gone/?ver=2'></iframe>",
    "/old/": "", "/shy/": "", "/slow/": "",
    "/late/": "<body><script>fetch('/slow/').then(() => document.body.style.background = 'red')</script>",
    "/sale/": """<style>div { height: 300px }</style><div style="background: {colour}"></div>Hats""",
}  # fmt: skip


class Shop(BaseHTTPRequestHandler):
    """A hat shop that expects the headers of a load balancer."""

    sells, has_cart, was_asked = True, True, False
    colours = cycle(["red", "lime", "blue", "black"])

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        assert (self.headers["Host"], self.headers["X-Forwarded-Proto"]) == ("shop.example.com", "https")
        if path in ("/old/", "/moved/"):
            return self.lead_to("/cart/" if path == "/old/" else "/gone/")
        if path == "/cut/" or (path == "/shy/" and not Shop.was_asked):
            Shop.was_asked = path == "/shy/"
            return self.connection.close()
        if path == "/slow/":
            time.sleep(7)
        self.send_response(200 if path in PAGES else 404)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(PAGES.get(path, "").replace("{colour}", next(self.colours)).encode())
        return None

    def do_POST(self) -> None:
        form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
        if "add" in form and not self.has_cart:
            return self.send_error(500)
        if "add" in form:
            return self.lead_to("/cart/", "cart=hat; path=/; secure")
        whole = (
            "cart=hat" in self.headers.get("Cookie", "") and form["name"] == ["Ada Trial"] and "@" in form["email"][0]
        )
        return self.lead_to("/cart/?order=7" if whole and self.sells else "/cart/?sorry=busy")

    def lead_to(self, path: str, cookie: str = "a=b") -> None:
        self.send_response(303)
        self.send_header("Location", f"{SITE}{path}")
        self.send_header("Set-Cookie", cookie)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Keep the test's output readable."""


@pytest.fixture(scope="module")
def visitor() -> Iterator[browser.BrowserSession]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Shop) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        here = f"http://127.0.0.1:{server.server_address[1]}"
        with browser.open_browser(SITE, here, here) as visitor:
            yield visitor
        server.shutdown()


def test_load_and_script_errors_are_faults_except_on_third_party_sites(visitor: browser.BrowserSession) -> None:
    assert visitor.capture("/").faults == {"/wp-content/uploads/hat.png returns 404"}
    faults = sorted(visitor.capture("/broken/").faults)
    assert faults == ["/broken/: missingFunction is not defined", "/gone.png returns 404"]
    cut = visitor.capture("/cut/")
    assert "/cut/ does not respond" in cut.faults
    assert visitor.compute_diff_ratio(cut, cut) == 0
    assert not visitor.capture("/shy/").faults, "a single dropped connection is not a fault"


@pytest.mark.parametrize(
    ("page", "failed"),
    [
        ("/ajax/", {"/gone/?wc-ajax=add_to_cart", "/gone/"}), ("/gone/?s=hat", {"/gone/?s=hat"}),
        ("/moved/", {"/moved/"}), (f"{SITE}/gone/?s=hat", {"/gone/?s=hat"}),
    ],
)  # fmt: skip
def test_a_fault_tells_a_page_from_the_requests_to_its_path(
    visitor: browser.BrowserSession, page: str, failed: set[str]
) -> None:
    """WooCommerce sends its AJAX requests to the front page's path. A known fault of one must hide none of another."""
    faults = visitor.capture(page).faults
    assert {fault for fault in faults if "returns" in fault} == {f"{name} returns 404" for name in failed}


def test_a_redirect_is_followed(visitor: browser.BrowserSession) -> None:
    old, cart, red = (visitor.capture(path) for path in ("/old/", "/cart/", "/red/"))
    assert visitor.compute_diff_ratio(old, cart) == 0
    assert visitor.compute_diff_ratio(red, cart) > 0.9


def test_a_page_that_waits_for_a_slow_api_is_captured_when_it_is_complete(visitor: browser.BrowserSession) -> None:
    """As WooCommerce's block cart does, on a new release with a cold OPcache."""
    assert visitor.compute_diff_ratio(visitor.capture("/red/"), visitor.capture("/late/")) == 0


def test_areas_that_change_on_every_load_are_ignored(visitor: browser.BrowserSession) -> None:
    once, twice, later = visitor.capture("/sale/"), visitor.capture("/sale/", twice=True), visitor.capture("/sale/")
    assert visitor.compute_diff_ratio(once, later) > 0.2
    assert visitor.compute_diff_ratio(twice, later) == 0
    assert visitor.compute_diff_ratio(twice, visitor.capture("/red/")) > 0.9, "other areas are compared"


def test_an_order_is_placed_or_a_fault_says_where_it_failed(
    visitor: browser.BrowserSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert not visitor.place_order().faults - {"/wp-content/uploads/hat.png returns 404"}
    monkeypatch.setattr(Shop, "sells", False)
    monkeypatch.setattr(browser, "STEP_MS", 10_000.0)  # the steps before the failing one must finish in time
    (fault,) = (fault for fault in visitor.place_order().faults if "order" in fault)
    assert fault.startswith("the test order failed: at /cart/")
    monkeypatch.setattr(Shop, "has_cart", False)
    assert "the test order failed: at /, no product could be added to the cart" in visitor.place_order().faults


def test_a_failed_order_is_retried_once(visitor: browser.BrowserSession, monkeypatch: pytest.MonkeyPatch) -> None:
    """One failure with the current release would turn a broken checkout of the new one into a warning."""

    def has_failed(*sales: bool) -> bool:
        left = iter(sales)
        monkeypatch.setattr(Shop, "sells", property(lambda _: next(left)))
        faults = visitor.place_order(retries=True).faults
        assert not list(left)
        return any(fault.startswith(browser.NO_ORDER) for fault in faults)

    monkeypatch.setattr(browser, "STEP_MS", 10_000.0)
    assert [has_failed(True), has_failed(False, True), has_failed(False, False)] == [False, False, True]


def test_a_page_of_the_order_may_load_for_longer_than_a_step(
    visitor: browser.BrowserSession, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As WooCommerce's block cart does, with its many scripts, on a busy control node."""
    monkeypatch.setitem(PAGES, "/checkout/", f"{PAGES['/cart/']}<img src='/slow/'>")
    monkeypatch.setitem(PAGES, "/cart/", "<a class='checkout-button' href='/checkout/'>Go on</a><img src='/slow/'>")
    monkeypatch.setattr(browser, "STEP_MS", 6_000.0)
    assert not [fault for fault in visitor.place_order().faults if browser.NO_ORDER in fault]
