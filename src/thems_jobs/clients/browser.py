"""A real browser that looks at the shop on one machine, as if that had the address that visitors know."""

from __future__ import annotations

import re
import shutil
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING
from urllib.parse import urljoin, urlsplit

from thems_jobs.errors import StepFailed

if TYPE_CHECKING:
    from playwright.sync_api import BrowserContext, Page, Route

PROGRAMS = ("chromium", "google-chrome")
PAGE_MS = 60_000.0  # the first pages of a new release take seconds each
STEP_MS = 30_000.0
NETWORK_IDLE_MS = 5_000.0  # for what a page asks for after it was loaded
UPLOADS = "/wp-content/uploads/"
REFUSED = "net::ERR_CONNECTION_REFUSED"
SCREENSHOT_OPTIONS = {"type": "jpeg", "quality": 70, "full_page": True, "animations": "disabled"}
# Classes of WooCommerce's buttons, in its old and its new pages. Their words differ with the language.
TO_CART = ".add_to_cart_button"
TO_CHECKOUT = "a.checkout-button, a.wc-block-cart__submit-button, a.added_to_cart, a.wc-forward"
CHECKOUT = "form.checkout, .wp-block-woocommerce-checkout, .thems-order"
BY_PAYU = "input[value=thems_payu]"
TO_ORDER = "#place_order, .wc-block-components-checkout-place-order-button, button[value=order]"
PAGES_BETWEEN = 2  # at most, between a product and the checkout: the cart, and perhaps a recommendation
NO_ORDER = "no order can be made"
ORDERED = re.compile(r"order-received|[?&]order=\d+")
# Who orders, by the names that HTML has for such fields. Most countries have postal codes of five digits.
TEST_CUSTOMER: Mapping[str, str] = {
    "name": "Ada Trial", "given-name": "Ada", "family-name": "Trial", "email": "trial@example.com",
    "address-line1": "Main Street 1", "postal-code": "10115", "address-level2": "Springfield", "tel": "+1 555 0100",
}  # fmt: skip
# Given three pictures of a page, which share of its pixels differs visibly between the first and the last? Squares in
# which the first two differ do not count: there, the page looks different each time, as where it has a clock.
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
    """A page as a person sees it. `faults`: what its programs complained about, and what could not be loaded.

    `again` is its picture after it was loaded once more: what differs there looks different each time.
    """

    picture: bytes
    faults: frozenset[str] = frozenset()
    again: bytes = b""


@dataclass
class BrowserSession:
    """One visitor with his cookies."""

    context: BrowserContext
    site: str
    faults: set[str] = field(default_factory=set)

    def capture(self, path: str, twice: bool = False) -> PageCapture:
        """Open a page, perhaps `twice`, and return what a person sees of it."""
        self.faults.clear()
        page = self._open(path)
        try:
            seen = self._capture_page(page)
        finally:
            page.close()
        return replace(seen, again=self.capture(path).picture) if twice else seen

    def place_order(self, by_payu: bool = False) -> PageCapture:
        """Put something into the cart and order it, perhaps paid through PayU.

        If that is impossible, a fault says how far it went.
        """
        self.faults.clear()
        page = self._open("/")
        try:
            if not page.locator(TO_CART).count():
                page.goto(urljoin(self.site, "/?post_type=product"))
            page.locator(TO_CART).first.click()
            for _ in range(PAGES_BETWEEN):
                page.locator(f"{CHECKOUT}, {TO_CHECKOUT}").first.wait_for(state="attached")
                if not page.locator(CHECKOUT).count():
                    page.goto(urljoin(page.url, page.locator(TO_CHECKOUT).first.get_attribute("href") or ""))
            page.locator(TO_ORDER).first.wait_for()
            for use, value in TEST_CUSTOMER.items():
                for entry in page.locator(f'input[autocomplete~="{use}"]:visible').all():
                    entry.fill(value)
            if by_payu:
                page.locator(BY_PAYU).first.check()
            page.locator(TO_ORDER).first.click()
            page.wait_for_url(ORDERED)
        except _errors() as error:
            self.faults.add(f"{NO_ORDER}: at {urlsplit(page.url).path}, {_first_line(error)}")
        finally:
            seen = self._capture_page(page)
            page.close()
        return seen

    def compute_diff_ratio(self, one: PageCapture, other: PageCapture) -> float:
        """Return which share of the pixels of two pages differs visibly, without what looks different each time."""
        if not (one.picture and other.picture):
            return float(one.picture != other.picture)
        page = self.context.new_page()
        try:
            pictures = (one.picture, one.again or one.picture, other.picture)
            return float(page.evaluate(DIFF_SCRIPT, [b64encode(picture).decode() for picture in pictures]))
        finally:
            page.close()

    def _open(self, path: str) -> Page:
        page = self.context.new_page()
        page.set_default_timeout(STEP_MS)
        page.on("pageerror", lambda error: self.faults.add(f"{path}: {error}"))
        page.on(
            "response", lambda answer: self._record_fault(answer.url, f"answers {answer.status}", answer.status >= 400)
        )
        page.on(
            "requestfailed", lambda asked: self._record_fault(asked.url, "does not answer", asked.failure == REFUSED)
        )
        try:
            page.goto(urljoin(self.site, path), timeout=PAGE_MS)
        except _errors() as error:
            self.faults.add(f"{path}: {_first_line(error)}")
        return page

    def _record_fault(self, url: str, said: str, wrong: bool) -> None:
        if wrong:
            self.faults.add(f"{urlsplit(url).path} {said}")

    def _capture_page(self, page: Page) -> PageCapture:
        with suppress(_errors()):
            page.wait_for_load_state("networkidle", timeout=NETWORK_IDLE_MS)
        try:
            picture = page.screenshot(**SCREENSHOT_OPTIONS)  # type: ignore[arg-type]
        except _errors() as error:
            picture = b""
            self.faults.add(f"{urlsplit(page.url).path} cannot be shown: {_first_line(error)}")
        return PageCapture(picture, frozenset(self.faults))


def is_installed() -> bool:
    """Return whether this machine has a browser."""
    return any(map(shutil.which, PROGRAMS))


@contextmanager
def open_browser(site: str, machine: str, balancers: str, pictures: str = "") -> Iterator[BrowserSession]:
    """Open a browser in which the site's address leads to one machine, and all others nowhere. All four are addresses
    as http://HOST.

    Uploads are in the object store, and come through the balancers; `pictures` is their own address, if they have one.
    """
    from playwright.sync_api import sync_playwright

    place = urlsplit(site)

    def answer(route: Route) -> None:
        """Pass a request on as the balancers do."""
        asked = urlsplit(route.request.url)
        if asked.netloc not in (place.netloc, urlsplit(pictures).netloc):
            return route.abort()
        target = urlsplit(balancers if asked.path.startswith(UPLOADS) else machine)
        url = asked._replace(scheme=target.scheme, netloc=target.netloc).geturl()
        headers = {**route.request.all_headers(), "host": asked.netloc, "x-forwarded-proto": place.scheme}
        try:
            # Apache may close an idle connection at the very moment in which it is used again.
            got = route.fetch(url=url, headers=headers, max_redirects=0, max_retries=2, timeout=PAGE_MS)
        except _errors():
            return route.abort("connectionrefused")
        if got.status in (301, 302, 303, 307, 308) and route.request.resource_type == "document":
            # The browser takes no redirect from us, but it does so from a page.
            onward = f'<meta http-equiv="refresh" content="0;url={got.headers["location"]}">'
            cookies = {"set-cookie": got.headers["set-cookie"]} if "set-cookie" in got.headers else {}
            return route.fulfill(status=200, headers={"content-type": "text/html", **cookies}, body=onward)
        return route.fulfill(response=got)

    program = next(path for path in map(shutil.which, PROGRAMS) if path)
    with sync_playwright() as playwright:
        try:
            try:
                browser = playwright.chromium.launch(executable_path=program, chromium_sandbox=True)
            except _errors():  # Jenkins' agents are often containers, or run as root: there, Chromium cannot have one
                browser = playwright.chromium.launch(executable_path=program, chromium_sandbox=False)
        except _errors() as error:
            raise StepFailed(
                program, f"the browser does not start: {_first_line(error)}.",
                "Install it anew. Without any, releases are tried, but nobody looks at their pages.", "browser-broken",
            ) from error  # fmt: skip
        try:
            context = browser.new_context(viewport={"width": 1200, "height": 900}, ignore_https_errors=True)
            context.route("**/*", answer)
            yield BrowserSession(context, site)
        finally:
            browser.close()


def _errors() -> type[Exception]:
    from playwright.sync_api import Error

    return Error


def _first_line(error: Exception) -> str:
    return str(error).partition("\n")[0]
