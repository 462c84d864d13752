"""A shopper in Chromium, and a record of the requests that reach PHP. Earlier commits run it too, as a baseline."""

import json
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from playwright.sync_api import Page, sync_playwright

# A must-use plugin. PHP-FPM's workers live on, so a request's CPU time is a difference.
RECORDER = """<?php
PHP_SAPI === 'cli' || register_shutdown_function(fn() => register_shutdown_function(function () {
    $cpu = getrusage();
    $now = $cpu['ru_utime.tv_sec'] + $cpu['ru_utime.tv_usec'] / 1e6;
    $now += $cpu['ru_stime.tv_sec'] + $cpu['ru_stime.tv_usec'] / 1e6;
    $spent = $now - (float) @file_get_contents($before = ABSPATH . '../cpu-' . getmypid());
    file_put_contents($before, $now);
    $line = json_encode([$_SERVER['REQUEST_METHOD'], $_SERVER['REQUEST_URI'], $spent]);
    file_put_contents(ABSPATH . '../php-requests', "$line\\n", FILE_APPEND);
}));
"""
PERSON = {"email": "ada@example.com", "given-name": "Ada", "family-name": "Buyer", "address-line1": "Main Street 1",
          "postal-code": "10115", "address-level2": "Berlin"}  # fmt: skip


class PhpRequest(NamedTuple):
    method: str
    url: str
    cpu_s: float


def install_recorder(release: Path) -> None:
    (release / "wp-content" / "mu-plugins" / "zz-recorder.php").write_text(RECORDER)


def take_php_requests(release: Path) -> list[PhpRequest]:
    """Return the requests that WordPress has handled since the last call."""
    record, taken = release.parent / "php-requests", release.parent / "php-requests-taken"
    if not record.exists():
        return []
    return [PhpRequest(*json.loads(line)) for line in record.replace(taken).read_text().splitlines()]


@contextmanager
def open_browser() -> Iterator[Page]:
    """Yield a tab with an empty browser cache. Only *.localhost and 127.0.0.1 resolve."""
    rules = "--host-resolver-rules=MAP *.localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), args=[rules])
        page = browser.new_page(viewport={"width": 1280, "height": 900})
        page.set_default_timeout(120_000)
        try:
            yield page
        finally:
            browser.close()


def browse(page: Page, urls: list[str]) -> None:
    for url in urls:
        page.goto(url, wait_until="networkidle")


def add_to_cart(page: Page, address: str) -> None:
    """Add the product of the present page to the cart, and open the cart."""
    page.locator(".single_add_to_cart_button").click()
    page.wait_for_load_state("networkidle")
    page.goto(f"{address}/cart/", wait_until="networkidle")


def check_out(page: Page, address: str) -> None:
    """Order in a German shop, with cash on delivery."""
    page.goto(f"{address}/checkout/", wait_until="networkidle")
    for use, value in PERSON.items():
        page.locator(f'input[autocomplete~="{use}"]:visible').first.fill(value)
    page.locator(".wc-block-components-checkout-place-order-button").click()
    page.wait_for_url(re.compile("order-received"), wait_until="networkidle")
