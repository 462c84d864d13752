"""Shoppers per web server, PHP's CPU time, image bytes and stale prices, against the commit before purging."""

import http.client
import itertools
import json
import os
import random
import re
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from gzip import decompress
from http.cookies import SimpleCookie
from pathlib import Path
from statistics import median, quantiles
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.bench.bench_lab import NOISE, Tell
from tests.bench.cpu_limits import find_cpu_controller, share_cpu
from tests.support.earlier_commits import check_out
from tests.support.loopback_buyers import ADA
from tests.support.sandbox import CHECKOUT
from tests.support.storefront import (
    add_to_cart,
    browse,
    install_recorder,
    open_browser,
    take_php_requests,
)
from tests.support.storefront import (
    check_out as pay,
)

pytestmark = [pytest.mark.timeout(3600), pytest.mark.woocommerce]
BEFORE = "c752bf22"
CORES, AT_ONCE = 0.8, 4  # of the web server, and the shoppers who keep it saturated
PRODUCTS, SIMPLE, CATEGORIES, CHANGES = 1000, 400, 20, 1000
MIX = ["browse"] * 90 + ["cart"] * 7 + ["buy"] * 3
# A third of the mix (30, 2 and 1) has fewer carts, which favours those baselines.
VISITS = {"default": MIX * 3, "uncached": MIX[2::3], "ten-seconds": MIX[2::3], "fastcgi": MIX}
CART = "/wp-json/wc/store/v1/cart"
MINI_CART = {"Content-Type": "application/json", "Cache-Control": "no-cache", "Accept": "*/*"}
SHOWN = (r'"prices":{"price":"(\d+)"', r">(\d+) in stock")  # on a product's page: cents, and the quantity
AIMS = {"uncached": 10, "ten-seconds": 3, "fastcgi": 2}
AIM_CPU, AIM_IMAGES, AIM_STALE_S = 0.45, 0.6, 2.0
# It prints when each change is saved. Change N sets the price or the stock to N.
CHANGE = """<?php $_SERVER['HTTP_HOST'] = 'shop.localhost'; require '%s/wp-load.php';
foreach (range(1001, %d) as $n) {
    $product = wc_get_product(%d);
    $n %% 2 ? $product->set_regular_price($n) : $product->set_stock_quantity($n);
    $product->save();
    echo $n, ' ', microtime(true), "\\n";
    usleep(100000);
}
"""


@dataclass
class Site:
    """A running shop. `files` has the static files that Chromium loaded, by the first part of the page's path."""

    home: Path
    address: str
    port: int
    pids: list[int]
    id_offset: int
    files: dict[str, list[str]] = field(default_factory=dict)


@dataclass
class Visitor:
    """One visit, with the requests of Chromium. Uploads are left out, because object storage serves them."""

    site: Site
    chance: random.Random
    times_s: list[float] = field(default_factory=list)  # of all requests but static files

    def __post_init__(self) -> None:
        self.connection = http.client.HTTPConnection("127.0.0.1", self.site.port, timeout=100)
        self.cookies, self.loaded, self.nonce = SimpleCookie(), set[str](), ""

    def send(self, path: str, body: str | None = None, **more: str) -> str:
        cookie = "; ".join(f"{name}={one.coded_value}" for name, one in self.cookies.items() if one["max-age"] != "0")
        headers = {"Host": urlsplit(self.site.address).netloc, "Accept": "text/html", "Accept-Encoding": "gzip"}
        headers |= {"Cookie": cookie, "Referer": self.site.address, "User-Agent": "Mozilla/5.0", **more}
        began = time.monotonic()
        self.connection.request("POST" if body else "GET", path, body, headers)
        content = (response := self.connection.getresponse()).read()
        assert response.status < 400, (path, response.status, content[:300])
        if path in self.loaded:
            return ""
        self.times_s.append(time.monotonic() - began)
        for header in response.headers.get_all("Set-Cookie", []):
            self.cookies.load(header)
        self.nonce = response.getheader("Nonce", self.nonce)
        return (decompress(content) if response.getheader("Content-Encoding") else content).decode()

    def open(self, path: str, form: str | None = None) -> str:
        page = self.send(path, form, **({"Content-Type": "application/x-www-form-urlencoded"} if form else {}))
        for file in {*self.site.files[path.split("/")[1]]} - self.loaded:
            self.loaded.add(file)
            self.send(file, Accept="*/*")
        if not path.startswith(("/cart/", "/checkout/")):
            self.send(CART, **MINI_CART)
        return page

    def visit(self, kind: str) -> list[float]:
        """Popular products get more visits, by Zipf's law. Return the response times."""
        weights = [1 / rank for rank in range(1, PRODUCTS + 1)]
        numbers = self.chance.choices([1 + rank * 617 % PRODUCTS for rank in range(PRODUCTS)], weights, k=3)
        numbers[2] = numbers[2] if kind == "browse" else 1 + numbers[2] % SIMPLE
        with closing(self.connection):
            for path in list_pages(numbers):
                self.open(path)
            if kind != "browse":
                self.open(path, f"add-to-cart={numbers[2] * 1000 + self.site.id_offset}&quantity=1")
                assert f"item-{numbers[2]}" in self.open("/cart/")
            if kind == "buy":
                self.open("/checkout/")
                api = {"Content-Type": "application/json", "Nonce": self.nonce}
                self.send(f"{CART}/update-customer", json.dumps({"billing_address": ADA}), **api)
                order = json.dumps({"billing_address": ADA, "payment_method": "cod"})
                done = json.loads(self.send("/wp-json/wc/store/v1/checkout", order, **api))
                self.open(done["payment_result"]["redirect_url"].removeprefix(self.site.address))
        return self.times_s


def list_pages(numbers: list[int]) -> list[str]:
    return ["/shop/", f"/product-category/line-{numbers[0] % CATEGORIES}/", *(f"/product/item-{n}/" for n in numbers)]


@contextmanager
def run_site(checkout: Path, home: Path, kind: str) -> Iterator[Site]:
    home.mkdir()
    command = [sys.executable, "-P", str(Path(__file__).with_name("storefront_shop.py")), str(home), kind]
    environment = os.environ | {"PYTHONPATH": f"{checkout}:{checkout}/src"}
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment, cwd=checkout
    ) as shop:
        assert shop.stdout
        yield Site(home, **json.loads(shop.stdout.readline()))


def buy_in_chromium(site: Site) -> tuple[float, int]:
    """Return PHP's CPU seconds and the bytes of uploaded images for one visit, and record its static files."""
    images = list[Any]()

    def record(response: Any) -> None:
        url, page = urlsplit(response.url), urlsplit(response.request.frame.url)
        if "/uploads/" in url.path:
            images.append(int(response.headers["content-length"]))
        elif response.request.resource_type in ("script", "stylesheet", "font", "image") and response.ok and url.netloc:
            site.files.setdefault(page.path.split("/")[1], []).append(url._replace(scheme="", netloc="").geturl())

    take_php_requests(site.home / "release")
    with open_browser() as page:
        page.on("response", record)
        browse(page, [site.address + path for path in list_pages([501, 702, 3])])
        add_to_cart(page, site.address)
        pay(page, site.address)
    return sum(one.cpu_s for one in take_php_requests(site.home / "release")), sum(images)


def warm(site: Site, paths: list[str]) -> None:
    with ThreadPoolExecutor(AT_ONCE) as threads:
        list(threads.map(lambda path: Visitor(site, random.Random()).send(path), paths))


def run_visits(site: Site, mix: list[str]) -> list[float]:
    kinds = random.Random(0).sample(mix, len(mix))
    with ThreadPoolExecutor(AT_ONCE) as threads:
        return [
            *itertools.chain(*threads.map(lambda n: Visitor(site, random.Random(n)).visit(kinds[n]), range(len(kinds))))
        ]


def measure_visits(site: Site, kind: str) -> tuple[float, float]:
    """Return the visits a second of a saturated web server, and the p95 in seconds."""
    catalog, mix = list_pages([*range(1, PRODUCTS + 1)]), VISITS[kind]
    catalog += [f"/product-category/line-{number}/" for number in range(CATEGORIES)]
    if kind == "default":
        warm(site, catalog)
    if kind == "fastcgi":
        run_visits(site, mix)  # it then has every page of the same visits
    with share_cpu(site.pids, CORES):
        began = time.monotonic()
        times_s = run_visits(site, mix)
        if kind == "default":  # all that the orders have purged counts, even if these visitors did not come back to it
            warm(site, catalog)
        return len(mix) / (time.monotonic() - began), quantiles(times_s, n=20)[-1]


def measure_staleness_s(site: Site) -> float:
    """Return for how long after a change a request could begin and get the value from before, at worst."""
    seen, done = list[tuple[float, int, int]](), threading.Event()

    def watch() -> None:
        while not done.wait(0.05):
            began, page = time.time(), Visitor(site, random.Random()).send("/product/item-7/")
            price, stock = (re.findall(pattern, page)[0] for pattern in SHOWN)
            seen.append((began, int(price) // 100, int(stock) % 100000))

    def shop_around() -> None:
        while not done.wait(0.5):
            Visitor(site, random.Random()).visit("browse")

    code = CHANGE % (site.home / "release", 1000 + CHANGES, 7000 + site.id_offset)
    with ThreadPoolExecutor(6) as threads, share_cpu(site.pids, CORES):
        running = [threads.submit(one) for one in (watch, watch, watch, watch, shop_around)]
        environment = os.environ | {"THEMS_SITE": str(site.home / "settings.json")}
        saved = subprocess.run(["php"], input=code, capture_output=True, text=True, env=environment, check=False).stdout
        time.sleep(3 * AIM_STALE_S)
        done.set()
    assert [one.result() for one in running]
    changes = [(int(number), float(at)) for number, at in map(str.split, saved.splitlines())]
    assert (len(changes), seen[-1][1:]) == (CHANGES, (changes[-2][0], changes[-1][0]))
    return max(began - at for began, *shown in seen for number, at in changes if shown[1 - number % 2] < number)


def test_the_storefront_against_the_commit_before_purging(tmp_path: Path, tell: Tell) -> None:
    if not find_cpu_controller():
        pytest.skip("not run: capping the web server needs root and the cgroup controller `cpu`")
    before, visits, bought, files = check_out(BEFORE, tmp_path / "before"), {}, {}, dict[str, list[str]]()
    for kind in ("default", *AIMS):
        with run_site(CHECKOUT if kind == "default" else before, tmp_path / kind, kind) as site:
            install_recorder(site.home / "release")
            if kind in ("default", "uncached"):
                runs = []
                for _ in range(3):
                    warm(site, list_pages([501, 702, 3]))  # the previous order has purged some
                    runs.append(buy_in_chromium(site))
                bought[kind] = median(cpu_s for cpu_s, _ in runs), runs[-1][1]
            files = site.files = site.files or files
            visits[kind] = measure_visits(site, kind)
            tell(f"{kind}: {visits[kind][0]:.2f} visits a second on {CORES:g} cores, p95 {visits[kind][1]:.2f} s")
            if kind == "default":
                tell(f"stale for at most {(stale_s := measure_staleness_s(site)):.2f} s; aim ≤ {AIM_STALE_S:g} s")
    ratios = {kind: visits["default"][0] / visits[kind][0] for kind in AIMS}
    cpu, images = (ours / theirs for ours, theirs in zip(bought["default"], bought["uncached"], strict=True))
    tell("shoppers: " + "; ".join(f"{ratios[kind]:.1f} × {kind}, aim ≥ {aim}" for kind, aim in AIMS.items()))
    tell(f"a buying visit: {cpu:.2f} × PHP's CPU, aim ≤ {AIM_CPU}; {images:.2f} × image bytes, aim ≤ {AIM_IMAGES}")
    assert all(visits["default"][1] <= visits[kind][1] * NOISE and ratios[kind] * NOISE >= AIMS[kind] for kind in AIMS)
    assert cpu <= AIM_CPU * NOISE
    assert images <= AIM_IMAGES * NOISE
    assert stale_s <= AIM_STALE_S * NOISE
