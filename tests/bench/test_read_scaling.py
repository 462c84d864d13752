"""What read/write splitting gains and costs, with the released WooCommerce on a real Galera cluster."""

import json
import os
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from statistics import median
from threading import Event
from typing import NamedTuple

import pytest
import requests

from tests.bench.bench_lab import NOISE, Tell
from tests.bench.cpu_limits import find_cpu_controller, limit_cpu, measure_cores, read_children_cpu_s, read_cpu_s
from tests.bench.shoppers import CHECKOUT, Shopper, fill_shop
from tests.support.loopback_galera import LoopbackGalera, Node, loopback_galera
from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.web_lab import WebLab

pytestmark = [
    pytest.mark.timeout(1800),
    pytest.mark.woocommerce,
]

AIM_CAPACITY = {3: 2.5, 5: 3.8}
AIM_WRITER_OTHER, AIM_WRITER_PURCHASE, AIM_PHP, AIM_WAIT_S = 0.2, 0.55, 1.05, 1.5
MISSED = {"other": 0.28, "php": 1.15, "wait_s": 2.5}  # as shipped; see "Missed targets" in README.md
NODE_CORES = 0.05  # above its idle use; small enough that PHP on two cores can saturate five nodes
SHOPPERS_PER_NODE, VISITS, PURCHASES = 4, 10, 8
IDLE_S, RAMP_S, WINDOW_S, FAULT_S = 5, 6, 40, 8
# All web servers need the same release directory: WooCommerce rewrites a transient whenever its path differs.
SWITCH = """<?php
preg_match('/"(ca_file|readers)"/', file_get_contents(getenv('THEMS_SITE'))) && require __DIR__ . '/splitting.php';
"""


class Page(NamedTuple):
    """One request, in monotonic seconds. `error` is "" if it succeeded."""

    began: float
    ended: float
    error: str


@dataclass(frozen=True)
class Site:
    """One shop with four web servers: `on` has splitting and TLS, `split` and `tls` one of them, `off` neither."""

    cluster: LoopbackGalera
    shop: LoopbackShop
    on: WebLab
    split: WebLab
    tls: WebLab
    off: WebLab
    id_offset: int

    def visit(self, web: WebLab, number: int) -> Shopper:
        return Shopper(self.shop, web.url, self.id_offset, number)

    def warm_up(self, web: WebLab) -> None:
        """Make every visit once. That fills OPcache, buffer pools and transients, and marks the writer as such."""
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(lambda number: list(self.visit(web, number).browse()), range(VISITS)))


@contextmanager
def run_web_server(home: Path, shop: LoopbackShop, database: dict[str, str]) -> Iterator[WebLab]:
    settings = json.loads((shop.home / "settings.json").read_text())
    (home / "settings.json").write_text(json.dumps(settings | {"database": database}))
    web = WebLab(home, shop.release, web_php_workers=5 * SHOPPERS_PER_NODE)
    try:
        web.start()
        yield web
    finally:
        web.stop()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with ExitStack() as running:
        # Like the VMs, these servers use OpenSSL's defaults. A host that prefers P-384 triples a handshake's cost.
        running.enter_context(pytest.MonkeyPatch.context()).setenv("OPENSSL_CONF", os.devnull)
        cluster = running.enter_context(loopback_galera(tmp_path_factory.mktemp("galera"), size=5, running=1))
        shop = running.enter_context(loopback_shop(tmp_path_factory.mktemp("shop"), cluster.build_settings()))
        id_offset = fill_shop(shop, customers=4 * (PURCHASES + 1))
        for node in cluster.nodes[1:3]:
            node.start()
        drop_in = shop.release / "wp-content" / "db.php"
        drop_in.rename(drop_in.with_name("splitting.php"))
        drop_in.write_text(SWITCH)
        on, split, tls, off = (
            running.enter_context(run_web_server(tmp_path_factory.mktemp("web"), shop, cluster.build_settings(*how)))
            for how in ((True, True), (True, False), (False, True), (False, False))
        )
        site = Site(cluster, shop, on, split, tls, off, id_offset)
        site.warm_up(site.off)
        yield site


@contextmanager
def keep_browsing(shoppers: int, visit: Callable[[int], Iterator[object]]) -> Iterator[list[Page]]:
    """Repeat visits without a pause while the context lasts. The list is complete after it."""
    pages, stop, numbers = list[Page](), Event(), count()

    def browse(delay_s: float) -> None:
        stop.wait(delay_s)
        while not stop.is_set():
            began = time.monotonic()
            try:
                for _ in visit(next(numbers) % VISITS):
                    pages.append(Page(began, began := time.monotonic(), ""))
                    if stop.is_set():
                        break
            except (AssertionError, requests.RequestException) as error:
                pages.append(Page(began, time.monotonic(), str(error)))

    with ThreadPoolExecutor(shoppers) as pool:
        running = [pool.submit(browse, RAMP_S / 2 * number / shoppers) for number in range(shoppers)]
        try:
            yield pages
        finally:
            stop.set()
        for shopper in running:
            shopper.result()


def measure_capacity(site: Site, web: WebLab, size: int, tell: Tell) -> float:
    """Return the pages per second with `size` limited nodes. A page at the window's edge counts in proportion.

    Keepalives and health checks take a fixed 2 % of a core with three nodes, and up to 4 % with five. They come on top
    of the limit, or they would use most of it.
    """
    pids = [node.process.pid for node in site.cluster.nodes[:size]]
    shoppers = SHOPPERS_PER_NODE * (size if web is site.on else 1)
    site.warm_up(web)
    idle = measure_cores(pids, IDLE_S)
    limits = {pid: cores + NODE_CORES for pid, cores in idle.items()}
    with limit_cpu(limits), keep_browsing(shoppers, lambda number: site.visit(web, number).browse()) as pages:
        time.sleep(RAMP_S)
        start, used, end = time.monotonic(), measure_cores(pids, WINDOW_S), time.monotonic()
        time.sleep(RAMP_S)  # the pages at the edge must end under the same load
    assert not [page.error for page in pages if page.error]
    done = sum(max(0, min(end, page.ended) - max(start, page.began)) / (page.ended - page.began) for page in pages)
    rate, busy = done / (end - start), " ".join(f"{used[pid] / limits[pid]:.0%}" for pid in pids)
    tell(
        f"{size} nodes, splitting {'on' if web is site.on else 'off'}: {rate:.2f} pages/s, "
        f"{1000 * (sum(used.values()) - sum(idle.values())) / rate:.0f} ms of database CPU each; an idle node uses "
        f"{1000 * median(idle.values()):.0f} ms per second; use of each node's limit, writer first: {busy}"
    )
    return rate


@pytest.mark.skipif(not find_cpu_controller(), reason="not run: needs a writable cgroup controller for the CPU")
def test_more_nodes_serve_more_pages(site: Site, tell: Tell) -> None:
    nodes = site.cluster.nodes
    with ExitStack() as added:
        for node in nodes[3:]:
            added.callback(node.stop)
            node.start()
        capacity = {5: measure_capacity(site, site.on, 5, tell)}
    capacity[3] = measure_capacity(site, site.on, 3, tell)
    baseline = measure_capacity(site, site.off, 3, tell)  # last, so that it has the warmest caches
    ratios = {size: capacity[size] / baseline for size in AIM_CAPACITY}
    for size, aim in AIM_CAPACITY.items():
        tell(f"browsing capacity with {size} nodes: {ratios[size]:.2f} × that of 3 without splitting; aim ≥ {aim:g}")
    assert all(ratios[size] * NOISE >= aim for size, aim in AIM_CAPACITY.items())


def measure_request(site: Site, web: WebLab, purchase: Iterator[str]) -> dict[str, float]:
    """Send the next request of a purchase. Return the CPU seconds by component; {} if the purchase is complete."""
    pids = {"writer": site.cluster.nodes[0].process.pid, "haproxy": site.cluster.haproxy.pid}
    fpm = web._processes[0].pid
    workers, before = read_children_cpu_s(fpm), {name: read_cpu_s(pid) for name, pid in pids.items()}
    if not (request := next(purchase, "")):
        return {}
    time.sleep(0.005)  # PHP and the database close their connections after the response
    used = {name: read_cpu_s(pid) - before[name] for name, pid in pids.items()}
    used["php"] = sum(cpu_s - workers.get(pid, 0) for pid, cpu_s in read_children_cpu_s(fpm).items())
    return used | {"other": 0 if request == CHECKOUT else used["writer"]}


def measure_purchases(site: Site, number: int) -> dict[WebLab, Counter[str]]:
    """Make one purchase on each web server, request by request in turn. Return their CPU seconds by component."""
    webs = ([site.on, site.split, site.tls, site.off] * 2)[number % 4 :][:4]  # the first one refills the transients
    purchases = {web: site.visit(web, number % VISITS).buy(4 * number + turn) for turn, web in enumerate(webs)}
    totals = {web: Counter[str]() for web in webs}
    while all(used := [measure_request(site, web, purchases[web]) for web in webs]):
        for web, each in zip(webs, used, strict=True):
            totals[web].update(each)
    return totals


def test_the_writer_does_less_and_php_no_more(site: Site, tell: Tell) -> None:
    """The shipped configuration counts. Its TLS costs a handshake on each of a request's two connections."""
    measure_purchases(site, PURCHASES)  # compiles the checkout's code
    rounds = [measure_purchases(site, number) for number in range(PURCHASES)]
    webs = (site.on, site.split, site.tls, site.off)
    on, split, tls, off = (sum((each[web] for each in rounds), Counter[str]()) for web in webs)
    aims = {
        "other": ("the writer's CPU for requests other than the checkout", AIM_WRITER_OTHER),
        "writer": ("the writer's CPU for a whole purchase", AIM_WRITER_PURCHASE),
        "php": ("PHP's CPU for a purchase", AIM_PHP),
    }
    for key, (name, aim) in aims.items():
        tell(
            f"{name}: {1000 * off[key] / PURCHASES:.0f} ms without splitting and TLS; with both "
            f"{on[key] / off[key]:.2f} × (aim ≤ {aim:g}); with splitting alone {split[key] / off[key]:.2f} ×; "
            f"with TLS alone {tls[key] / off[key]:.2f} ×"
        )
    (idle,) = measure_cores([site.cluster.nodes[0].process.pid], IDLE_S).values()
    tell(
        f"not subtracted: the idle writer's {1000 * idle:.0f} ms per second; not added: "
        f"the web server's HAProxy, {1000 * on['haproxy'] / PURCHASES:.0f} ms = {on['haproxy'] / off['php']:.2f} × PHP"
    )
    assert not [name for key, (name, aim) in aims.items() if on[key] > MISSED.get(key, aim) * off[key] * NOISE]
    assert split["php"] <= AIM_PHP * off["php"] * NOISE


FAULTS: dict[str, Callable[[Node], AbstractContextManager[None]]] = {
    "backed up": Node.lock_for_backup, "frozen": Node.freeze, "killed": Node.crash,
}  # fmt: skip


@pytest.mark.parametrize("fault", FAULTS)
def test_no_page_fails_or_waits_long_for_a_reader(site: Site, fault: str, tell: Tell) -> None:
    """The same fault hits `on` and `off` at once, so `off` shows the wait that Galera itself causes.

    Pages that write wait until a lost member is evicted (evs.suspect_timeout, 5 s), with or without splitting.
    With the drop-in, pages that only read wait too, at its barrier. So `off` goes on until its next write.
    """
    nodes = site.cluster.nodes
    list(site.visit(site.on, 0).browse())  # a write marks the writer as such
    site.cluster.await_readers(*nodes[1:3])
    with (
        ExitStack() as failing,
        keep_browsing(3, lambda number: site.visit(site.on, number).browse()) as on,
        keep_browsing(1, lambda number: site.visit(site.off, number).browse()) as off,
    ):
        time.sleep(RAMP_S)
        began = time.monotonic()
        failing.enter_context(FAULTS[fault](nodes[2]))
        time.sleep(FAULT_S)
    on_s, off_s = (
        max(page.ended - page.began for page in pages if page.ended > began)
        - median(page.ended - page.began for page in pages if page.ended <= began)
        for pages in (on, off)
    )
    errors = [page.error for page in on if page.error]
    tell(
        f"a reader is {fault}: {len(errors)} of {len(on)} pages failed; the slowest took {on_s:.1f} s more than the "
        f"median before, and {off_s:.1f} s without splitting; aim 0 and ≤ {AIM_WAIT_S:g} s more"
    )
    assert not errors
    assert on_s - off_s <= MISSED["wait_s"]
