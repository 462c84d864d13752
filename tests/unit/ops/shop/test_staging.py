"""Warnings of the staging test that come from the browser."""

from thems_jobs.clients.browser import NO_ORDER, PageCapture
from thems_jobs.core.outcome import ScreenshotPair
from thems_jobs.core.shop.inspection import warn_bypass_cookies
from thems_jobs.ops.shop.staging import (
    CHECKOUT,
    PAYMENT,
    describe_accepted_changes,
    find_visual_regression,
    is_bypass_cookie,
    list_new_faults,
    warn_failed_orders,
)


def test_a_page_or_an_order_that_the_update_repairs_is_no_visual_regression() -> None:
    faults = {PAYMENT: f"{NO_ORDER}: at /checkout/, Timeout", "/hats/": "/hats/ returns 500", "/": "/a.png returns 404"}
    before = {page: PageCapture(b"", frozenset({fault})) for page, fault in faults.items()}
    changed = [ScreenshotPair(page, "", "", 0.5) for page in before]
    assert find_visual_regression(before, changed[:2]) is None
    assert "too many pixels differ: 50 % of /." in str(find_visual_regression(before, changed))


def test_every_page_over_the_limit_is_named_whether_it_is_refused_or_accepted() -> None:
    pairs = [ScreenshotPair(page, "", "", ratio) for page, ratio in (("/", 0.1), ("/cart/", 0.2), ("/hats/", 0.5))]
    before = {one.page: PageCapture(b"", frozenset()) for one in pairs}
    assert "differ: 50 % of /hats/, 20 % of /cart/." in str(find_visual_regression(before, pairs))
    assert describe_accepted_changes(before, pairs) == "Visual changes were accepted: 50 % of /hats/, 20 % of /cart/."
    assert not describe_accepted_changes(before, pairs[:1])


def test_a_missing_upload_is_not_the_fault_of_a_release() -> None:
    missing = PageCapture(b"", frozenset({"/wp-content/uploads/a.webp returns 404", "/a.css returns 404"}))
    assert list_new_faults({"/": PageCapture(b"", frozenset())}, {"/": missing}) == ["/a.css returns 404"]


def test_an_order_that_was_not_placed_is_a_warning_that_says_where_it_stopped() -> None:
    stopped = PageCapture(b"", frozenset({f"{NO_ORDER}: at /cart/, Timeout"}))
    (warning,) = warn_failed_orders({CHECKOUT: stopped, PAYMENT: PageCapture(b"", frozenset({"/a.png returns 404"}))})
    assert "could not complete an order" in warning
    assert "at /cart/, Timeout" in warning
    elsewhere = PageCapture(b"", frozenset({f"{NO_ORDER}: at /checkout/, Timeout"}))
    assert not list_new_faults({CHECKOUT: elsewhere}, {CHECKOUT: stopped})
    assert list_new_faults({CHECKOUT: PageCapture(b"", frozenset())}, {CHECKOUT: stopped})


def test_a_new_cookie_that_bypasses_the_page_cache_is_a_warning() -> None:
    cookies = [*filter(is_bypass_cookie, ["PHPSESSID", "wp_visits", "wp_consent_marketing", "_ga"])]
    assert "the cookie PHPSESSID, and" in warn_bypass_cookies(["wp_visits"], cookies)[0]
    assert not warn_bypass_cookies(cookies, cookies)
