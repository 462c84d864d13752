"""Browser tests (Playwright, Chromium) that load the shop from one web server under its public URL."""

from __future__ import annotations

import re
import shutil
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, urlencode, urljoin, urlsplit

from tenacity import retry, retry_if_result, stop_after_attempt, wait_fixed

from thems_jobs.errors import StepFailed

if TYPE_CHECKING:
    from playwright.sync_api import APIResponse, BrowserContext, Page, Request, Route

PROGRAMS = ("chromium", "google-chrome")
PAGE_MS = 60_000.0  # the first pages of a new release take seconds each
STEP_MS = 30_000.0
NETWORK_IDLE_MS = 30_000.0  # for requests that a page makes after loading; half a page would be a visual difference
UPLOADS = "/wp-content/uploads/"
REFUSED = "net::ERR_CONNECTION_REFUSED"
# These choose what WordPress runs at a path. Other parameters, such as versions and nonces, differ between releases.
ROUTING_PARAMETERS = ("wc-ajax", "rest_route", "action", "add-to-cart", "post_type")
SCREENSHOT_OPTIONS = {"type": "jpeg", "quality": 70, "full_page": True, "animations": "disabled"}
# Selectors for WooCommerce's classic and block pages. Button labels are not used: they depend on the language.
TO_CART, TO_VARIATIONS = ".add_to_cart_button:not(.product_type_variable)", "a.product_type_variable"
TO_CHECKOUT = "a.checkout-button, a.wc-block-cart__submit-button, a.added_to_cart, a.wc-forward"
CHECKOUT = "form.checkout, .wp-block-woocommerce-checkout, .thems-order"
BY_PAYU = "input[value=thems_payu]"
TO_ORDER = "#place_order, .wc-block-components-checkout-place-order-button, button[value=order]"
PAGES_BETWEEN = 2  # maximum between product and checkout: the cart and an optional upsell page
NO_ORDER = "the test order failed"
ORDERED = re.compile(r"order-received|[?&]order=\d+")
# Checkout data by HTML autocomplete token. Most countries have five-digit postal codes.
TEST_CUSTOMER: Mapping[str, str] = {
    "name": "Ada Trial", "given-name": "Ada", "family-name": "Trial", "email": "trial@example.com",
    "address-line1": "Main Street 1", "postal-code": "10115", "address-level2": "Springfield", "tel": "+1 555 0100",
}  # fmt: skip
# Takes three screenshots and returns the fraction of pixels that differ visibly between the first and the last.
# Squares that differ between the first two are ignored: they hold dynamic content, such as a clock.
DIFF_SCRIPT = """async pictures => {
    const images = await Promise.all(pictures.map(async data => {
        const image = new Image();
        image.src = `data:image/jpeg;base64,${data}`;
        await image.decode();
        return image;
    }));
    const [width, height] = ['width', 'height'].map(side => Math.max(...images.map(image => image[side])));
    const [one, again, other] = images.map(image => {
        const context = new OffscreenCanvas(width, height).getContext('2d');
        context.drawImage(image, 0, 0);
        return context.getImageData(0, 0, width, height).data;
    });
    const side = 16, across = Math.ceil(width / side), changes = new Uint8Array(across * Math.ceil(height / side));
    const square = at => Math.floor(at / 4 / width / side) * across + Math.floor(at / 4 % width / side);
    const differs = (a, b, at) => {
        for (let part = at; part < at + 4; part++) if (Math.abs(a[part] - b[part]) > 32) return true;
        return false;
    };
    for (let at = 0; at < one.length; at += 4) if (differs(one, again, at)) changes[square(at)] = 1;
    let differ = 0, all = 0;
    for (let at = 0; at < one.length; at += 4) {
        if (changes[square(at)]) continue;
        all += 1;
        differ += differs(one, other, at) ? 1 : 0;
    }
    return all ? differ / all : 0;
}"""


@dataclass(frozen=True)
class PageCapture:
    """A screenshot of a page, with its JavaScript errors and failed requests in `faults`.

    `again` is a screenshot of a second load, used to detect dynamic content; b"" if none was taken.
    """

    picture: bytes
    faults: frozenset[str] = frozenset()
    again: bytes = b""


@dataclass
class BrowserSession:
    """A browser context: one simulated visitor with its cookies."""

    context: BrowserContext
    site: str
    faults: set[str] = field(default_factory=set)

    def capture(self, path: str, twice: bool = False) -> PageCapture:
        """Load a page and return its screenshot and faults. With `twice`, also capture a second load.

        If the page itself fails, even after a redirect, the fault starts with its path and query.
        """
        self.faults.clear()
        page = self._open(path, name=urlsplit(path)._replace(scheme="", netloc="").geturl())
        try:
            capture = self._capture_page(page)
        finally:
            page.close()
        return replace(capture, again=self.capture(path).picture) if twice else capture

    def place_order(self, by_payu: bool = False, retries: bool = False) -> PageCapture:
        """Add a product to the cart and check out, optionally with PayU. Return the last page.

        If checkout fails, a fault that starts with NO_ORDER says where. With `retries`, a new visitor tries once more.
        """
        self.faults.clear()
        page, failure = self._open("/"), "no product could be added to the cart"
        try:
            if self._add_to_cart(page):
                failure = "the checkout form did not appear"
            for _ in range(PAGES_BETWEEN):
                page.locator(f"{CHECKOUT}, {TO_CHECKOUT}").first.wait_for(state="attached")
                if not page.locator(CHECKOUT).count():
                    page.goto(urljoin(page.url, page.locator(TO_CHECKOUT).first.get_attribute("href") or ""))
            page.locator(TO_ORDER).first.wait_for()
            for use, value in TEST_CUSTOMER.items():
                for entry in page.locator(f'input[autocomplete~="{use}"]:visible').all():
                    entry.fill(value)
            if by_payu:
                failure = "PayU was not offered"
                page.locator(BY_PAYU).first.check()
            failure = "the order was not confirmed"
            page.locator(TO_ORDER).first.click()
            page.wait_for_url(ORDERED, wait_until="commit", timeout=STEP_MS)  # the capture awaits the rest
        except _errors():
            self.faults.add(f"{NO_ORDER}: at {_shorten_url(page.url)}, {failure}")
        finally:
            capture = self._capture_page(page)
            page.close()
        if retries and any(fault.startswith(NO_ORDER) for fault in capture.faults):
            self.clear_cookies()
            return self.place_order(by_payu)
        return capture

    def _add_to_cart(self, page: Page) -> bool:
        """Add a product, or the first variation of one. Return whether the response was no error.

        It is awaited because block themes update the page first.
        """
        if not page.locator(f"{TO_CART}, {TO_VARIATIONS}").count():
            page.goto(urljoin(self.site, "/?post_type=product"))
        button = page.locator(TO_CART).first
        if not button.count() and page.locator(TO_VARIATIONS).count():
            page.goto(urljoin(page.url, page.locator(TO_VARIATIONS).first.get_attribute("href") or ""))
            for attribute in page.locator(".variations select").all():
                attribute.select_option(index=1)
            button = page.locator(".single_add_to_cart_button:not(.disabled)").first
        with page.expect_response(lambda reply: _is_adding(reply.request)) as adding:
            button.click()
        return adding.value.status < 400

    def list_cookies(self) -> list[str]:
        """Return the names of the visitor's cookies, including those that scripts have set."""
        return [cookie["name"] for cookie in self.context.cookies()]

    def clear_cookies(self) -> None:
        """Become a new visitor."""
        self.context.clear_cookies()

    def compute_diff_ratio(self, one: PageCapture, other: PageCapture) -> float:
        """Return the fraction of pixels (0 to 1) that differ visibly between two pages, ignoring dynamic content."""
        if not (one.picture and other.picture):
            return float(one.picture != other.picture)
        page = self.context.new_page()
        try:
            pictures = (one.picture, one.again or one.picture, other.picture)
            return float(page.evaluate(DIFF_SCRIPT, [b64encode(picture).decode() for picture in pictures]))
        finally:
            page.close()

    def _open(self, path: str, name: str = "") -> Page:
        def record(request: Request, detail: str, failed: bool) -> None:
            if failed:
                is_page = name and request.is_navigation_request() and request.frame.parent_frame is None
                self.faults.add(f"{name if is_page else _shorten_url(request.url)} {detail}")

        page = self.context.new_page()
        page.set_default_timeout(STEP_MS)
        page.set_default_navigation_timeout(PAGE_MS)
        page.on("pageerror", lambda error: self.faults.add(f"{path}: {error}"))
        page.on("response", lambda reply: record(reply.request, f"returns {reply.status}", reply.status >= 400))
        page.on("requestfailed", lambda request: record(request, "does not respond", request.failure == REFUSED))
        try:
            page.goto(urljoin(self.site, path))
        except _errors() as error:
            self.faults.add(f"{path}: {_first_line(error)}")
        return page

    def _capture_page(self, page: Page) -> PageCapture:
        with suppress(_errors()):
            page.wait_for_load_state("networkidle", timeout=NETWORK_IDLE_MS)
        try:
            picture = page.screenshot(**SCREENSHOT_OPTIONS)  # type: ignore[arg-type]
        except _errors() as error:
            picture = b""
            self.faults.add(f"{_shorten_url(page.url)} cannot be captured: {_first_line(error)}")
        return PageCapture(picture, frozenset(self.faults))


def is_installed() -> bool:
    """Return whether Chromium or Chrome is installed on the control node."""
    return any(map(shutil.which, PROGRAMS))


@contextmanager
def open_browser(site: str, machine: str, balancers: str, pictures: str = "") -> Iterator[BrowserSession]:
    """Yield a browser session that routes requests for `site` to one web server and blocks all other hosts.

    All arguments are URLs (http://HOST). Uploads are in object storage and are fetched through `balancers`;
    `pictures` is their separate public URL, or "". Raise StepFailed if the browser does not start.
    """
    from playwright.sync_api import sync_playwright

    site_url = urlsplit(site)

    def forward(route: Route) -> None:
        """Forward a request as the load balancers do."""
        request = urlsplit(route.request.url)
        if request.netloc not in (site_url.netloc, urlsplit(pictures).netloc):
            return route.abort()
        target = urlsplit(balancers if request.path.startswith(UPLOADS) else machine)
        url = request._replace(scheme=target.scheme, netloc=target.netloc).geturl()
        headers = {**route.request.all_headers(), "host": request.netloc, "x-forwarded-proto": site_url.scheme}
        try:
            fetched = _fetch(route, url, headers)
        except _errors():
            return route.abort("connectionrefused")
        if fetched.status in (301, 302, 303, 307, 308) and route.request.resource_type == "document":
            # The browser does not follow a redirect from a fulfilled route, but it follows a meta refresh.
            onward = f'<meta http-equiv="refresh" content="0;url={fetched.headers["location"]}">'
            cookies = {"set-cookie": fetched.headers["set-cookie"]} if "set-cookie" in fetched.headers else {}
            return route.fulfill(status=200, headers={"content-type": "text/html", **cookies}, body=onward)
        return route.fulfill(response=fetched)

    program = next(path for path in map(shutil.which, PROGRAMS) if path)
    with sync_playwright() as playwright:
        try:
            try:
                browser = playwright.chromium.launch(executable_path=program, chromium_sandbox=True)
            except _errors():  # the sandbox is unavailable as root and in containers, as on many Jenkins agents
                browser = playwright.chromium.launch(executable_path=program, chromium_sandbox=False)
        except _errors() as error:
            raise StepFailed(
                program, f"the browser does not start: {_first_line(error)}.",
                "Reinstall it. Without a browser, staging tests skip the visual checks.", "browser-broken",
            ) from error  # fmt: skip
        try:
            context = browser.new_context(viewport={"width": 1200, "height": 900}, ignore_https_errors=True)
            context.route("**/*", forward)
            yield BrowserSession(context, site)
        finally:
            browser.close()


@retry(
    retry=retry_if_result(lambda fetched: fetched.status == 409), stop=stop_after_attempt(3), wait=wait_fixed(1),
    retry_error_callback=lambda state: state.outcome.result() if state.outcome else None,
)  # fmt: skip
def _fetch(route: Route, url: str, headers: dict[str, str]) -> APIResponse:
    """Repeat after a 409, as a customer would: WooCommerce 11.4 refuses a checkout that overlaps another request."""
    # Apache may close an idle connection just as it is reused.
    return route.fetch(url=url, headers=headers, max_redirects=0, max_retries=2, timeout=PAGE_MS)


def _shorten_url(url: str) -> str:
    """Return the path with its ROUTING_PARAMETERS, as in "/?wc-ajax=add_to_cart"."""
    parts = urlsplit(url)
    query = urlencode([one for one in parse_qsl(parts.query) if one[0] in ROUTING_PARAMETERS], safe="/")
    return f"{parts.path}?{query}" if query else parts.path


def _is_adding(request: Request) -> bool:
    """Return whether a request adds to the cart: by a link, a form, AJAX or the Store API."""
    sent = request.url.encode() + (request.post_data_buffer or b"")
    return "add-to-cart=" in request.url or (request.method == "POST" and b"add" in sent)


def _errors() -> type[Exception]:
    from playwright.sync_api import Error

    return Error


def _first_line(error: Exception) -> str:
    return str(error).partition("\n")[0]
