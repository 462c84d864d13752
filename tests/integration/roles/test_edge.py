"""An edge cache in front of its origin: real nginx, HAProxy and the load balancers' page cache."""

import json
import socket
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from tests.support.balancer_lab import log_in_to, run_purger
from tests.support.edge_lab import GIVEN_UP_S, Edge, unplugged
from tests.support.page_cache_lab import NEW_S, SHOP, Front, Web, start
from tests.support.ports import free_port
from tests.support.sample_platforms import make_platform, sound_facts
from tests.support.waiting import eventually
from thems_jobs.clients.ssh import Ssh
from thems_jobs.clock import SystemClock
from thems_jobs.config.certificate_file import parse_certificate
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import RefreshScope, StepResult
from thems_jobs.core.plan import Step
from thems_jobs.core.roles.balancer import BalancerFacts
from thems_jobs.core.schema.edges import Edges, Host
from thems_jobs.core.schema.platform import AcmeConfig, Https
from thems_jobs.core.schema.shop import Administrator, ShopConfig
from thems_jobs.jobs.certificate import plan
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.edges import observe_edges, with_edge_steps

pytestmark = pytest.mark.timeout(300)
BROWSER = {"User-Agent": "Mozilla/5.0 (X11; Linux x86_64) Firefox/140.0"}
MARKED = "/hats/?utm_source=mail&gclid=x"


@pytest.fixture(scope="module")
def authority() -> trustme.CA:
    return trustme.CA()


@pytest.fixture(scope="module")
def web() -> Iterator[Web]:
    web = Web()
    yield web
    web.server.shutdown()


@pytest.fixture(scope="module")
def home(web: Web, authority: trustme.CA, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Front]:
    certificates = tmp_path_factory.mktemp("certificates")
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(certificates / "shop.pem")
    front = start(
        tmp_path_factory.mktemp("home"), "127.0.0.1", free_port(), balancer_https_port=free_port(),
        balancer_certificates=str(certificates), balancer_trusted_proxies=["127.0.0.1"],
    )  # fmt: skip
    front.balancer.put_up({"web-1": (web.address, 100)})
    yield front
    front.stop()


@pytest.fixture(scope="module")
def edges(home: Front, authority: trustme.CA, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Edge]]:
    folder = tmp_path_factory.mktemp("edges")
    at = f"127.0.0.1:{home.https_port}"
    edges = [
        Edge(folder / name, at, authority, address, edge_reports_views=name == "us")
        for name, address in (("us", "127.0.0.21"), ("br", "127.0.0.22"))
    ]
    eventually(lambda: edges[0].ask("/ready/")[0].status == 200, "the origin serves no page", 20)
    yield edges
    for edge in edges:
        edge.stop()


@pytest.fixture
def edge(edges: list[Edge]) -> Edge:
    return edges[0]


def test_cacheable_pages_come_from_the_edge_and_all_others_from_the_origin(edge: Edge) -> None:
    """The web server numbers its responses, so two are equal only if one came from a cache."""
    edge.ask("/hats/")
    shared = [edge.ask("/hats/", Cookie="_ga=1; wp_consent_marketing=allow"), edge.ask(MARKED, Cookie="_ga=2")]
    assert {answer.headers["X-Edge-Cache-Status"] for answer, _ in shared} <= {"HIT", "STALE", "UPDATING"}
    own = [
        edge.ask("/hats/", Cookie="_ga=1; woocommerce_items_in_cart=1"), edge.ask("/hats/", Cookie="thems_cart=2"),
        edge.ask("/hats/?s=red"), edge.ask("/hats/", Authorization="Basic x"), edge.ask("/wp-login.php"),
        edge.ask("/hats/", "POST", "coat"),
    ]  # fmt: skip
    assert len({text for _, text in own} - {text for _, text in shared}) == len(own)
    assert not [answer for answer, _ in own if "X-Edge-Cache-Status" in answer.headers]


def test_edges_get_the_former_cache_header_and_hide_it(home: Front, edge: Edge) -> None:
    """Older edges cache a page only if it has X-Memory."""
    assert "X-Memory" in home.ask("/caps/", "127.0.0.1", **{"X-For-All": "yes"}).headers  # an IP is not redirected
    assert "X-Memory" not in edge.ask("/caps/")[0].headers


def test_responses_match_those_of_the_origin(edge: Edge) -> None:
    for _ in range(2):
        assert edge.ask("/moved")[0].headers["Location"] == "/hats/"
        assert edge.ask("/moved?gclid=1")[0].headers["Location"] == "/hats/?gclid=1"
        for language in ("de", "pl"):
            answer, _ = edge.ask("/home", **{"Accept-Language": language})
            assert (answer.status, answer.headers["Location"]) == (302, f"/{language}/")
        for languages, status in (("de, en;q=0.5", 200), ("pl-PL,pl;q=0.9", 302), ("", 200), ("pl", 302)):
            assert edge.ask("/", **{"Accept-Language": languages})[0].status == status, languages
        for path in ("/cart/", "/private/", "/prices/"):
            answer, text = edge.ask(path, **{"Accept-Language": "de", "User-Agent": "a phone"})
            assert answer.status == 200
            assert text != edge.ask(path)[1], "a private page was served to another client"
            assert ("Set-Cookie" in answer.headers) == (path == "/cart/")
    assert edge.ask("/hats/", "PUT", "x")[0].status == 501, "the origin should handle PUT"


def test_the_origin_gets_the_client_ip_and_no_forged_one(edge: Edge, web: Web) -> None:
    edge.ask("/wp-login.php", visitor="127.0.0.7", **{"X-Forwarded-For": "192.0.2.66"})
    assert web.headers["x-forwarded-for"] == "127.0.0.7"
    edge.ask("/coats/", **{"Cookie": "_ga=secret", "X-Forwarded-For": "192.0.2.66", "Referer": "x"})
    assert web.headers.keys() <= {"host", "user-agent", "accept-encoding", "x-forwarded-proto", "connection"}


def test_ten_thousand_requests_through_two_edges_leak_no_private_page(edges: list[Edge], web: Web) -> None:
    """Ten shoppers each alternate between requests with and without a cart."""
    web.takes_s = 0.0

    def shop_around(person: int) -> int:
        kept = 0
        browsers = [edge.connect(f"127.0.1.{person + 1}") for edge in edges]
        for number in range(1000):
            browser, cart = browsers[number // 2 % 2], f"thems_cart={person}" if number % 2 else ""
            path = ("/hats/", "/coats/", "/cart/", f"/hats/?s={number % 7}", "/private/")[number % 5]
            method = "POST" if cart and number % 3 == 0 else "GET"
            browser.request(method, path, cart or None, {"Host": SHOP, **({"Cookie": cart} if cart else {})})
            answer = browser.getresponse()
            text = answer.read().decode()
            assert answer.status == 200
            assert text.startswith(f"{path} ")
            assert text.endswith(f" for {cart or 'all'}"), "the page belongs to another shopper"
            assert path == "/cart/" or not answer.getheader("Set-Cookie")
            assert not (cart and answer.getheader("X-Edge-Cache-Status"))
            kept += answer.getheader("X-Edge-Cache-Status") in ("HIT", "STALE", "UPDATING")
        for browser in browsers:
            browser.close()
        return kept

    with ThreadPoolExecutor(10) as people:
        kept = sum(people.map(shop_around, range(10)))
    web.takes_s = 0.05
    assert kept > 1000, "too few cache hits for the test to be meaningful"


@pytest.mark.load_sensitive(reason="a response that is 2 s late looks as if the edge had waited for the origin")
def test_an_origin_outage_serves_stale_pages_and_rejects_orders(edges: list[Edge], home: Front) -> None:
    edge = edges[0]
    paths = ["/scarfs/", "/bags/", "/coats/"]
    for path in paths:
        assert edge.ask(path)[0].status == 200
    assert home.balancer.process
    with unplugged(home.balancer.process, home.nginx):
        time.sleep(2 * NEW_S)  # all pages are stale now
        browser, slowest = edge.connect(), 0.0
        for number in range(60):
            began = time.monotonic()
            browser.request("GET", paths[number % 3], headers={"Host": SHOP})
            answer = browser.getresponse()
            assert (answer.status, bool(answer.read())) == (200, True)
            slowest = max(slowest, time.monotonic() - began)
            time.sleep(0.1)
        assert slowest < GIVEN_UP_S
        eventually((edge.run_folder / "away").exists, "the edge did not detect the outage", 30)
        answer, text = edge.ask("/checkout/", "POST", "order", Cookie="thems_cart=1")
        assert (answer.status, answer.headers["Retry-After"]) == (503, "10")
        assert "Your cart is safe" in text
        assert edge.ask("/never-seen/")[0].status == 503
        assert edge.ask("/scarfs/")[0].status == 200
    order = ("/checkout/", "POST", "order")
    eventually(lambda: {each.ask(*order, Cookie="thems_cart=1")[0].status for each in edges} == {200}, "no orders", 30)


def test_the_origin_logs_page_views_at_an_edge(web: Web, authority: trustme.CA, tmp_path: Path) -> None:
    """The edge's own requests for cacheable pages do not count as visits."""
    (tmp_path / "certificates").mkdir()
    (tmp_path / "home").mkdir()
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(tmp_path / "certificates" / "shop.pem")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(str(tmp_path / "log"))
        log.settimeout(10)
        home = start(
            tmp_path / "home", "127.0.0.1", free_port(), tmp_path / "log", log_shipper_to="127.0.0.1:1",
            balancer_https_port=(port := free_port()), balancer_certificates=str(tmp_path / "certificates"),
            balancer_trusted_proxies=["127.0.0.1"],
        )  # fmt: skip
        home.balancer.put_up({"web-1": (web.address, 100)})
        edge = Edge(tmp_path / "us", f"127.0.0.1:{port}", authority, edge_reports_views=True)
        try:
            seen = set[tuple[str, str, str]]()
            while not seen >= {("/hats/", "127.0.7.0", "-"), ("/hats/", "127.0.0.0", "1")}:
                edge.ask("/hats/?utm_source=x", visitor="127.0.7.7", **BROWSER)
                line = log.recv(9000).decode()
                noted = json.loads(line[line.index("{") :]) if "{" in line else {}
                seen.add((noted.get("path", ""), noted.get("ip", ""), noted.get("robot", "")))
        finally:
            edge.stop()
            home.stop()
    assert {ip for _, ip, robot in seen if robot == "-"} == {"127.0.7.0"}


def test_a_purged_page_is_removed_from_every_edge(
    edges: list[Edge], home: Front, web: Web, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    balancers = log_in_to([home.balancer, *edges], tmp_path)
    hosts = {"shop-lb-1": home.balancer.address, "us": edges[0].address, "br": edges[1].address}
    before = [edge.ask("/sk%C3%B3ra/?gclid=1")[1] for edge in edges]
    web.status = 500  # the caches cannot refresh
    time.sleep(2 * NEW_S)
    assert [edge.ask("/sk%C3%B3ra/")[1] for edge in edges] == before
    statuses = balancers.purge(hosts, SHOP, [], ["/skóra/"])
    web.status = 200
    assert [statuses[name] for name in ("us", "br")] == [{"/skóra/": [500]}] * 2


def test_a_change_purges_its_pages_on_the_origin_and_all_edges(edges: list[Edge], home: Front, web: Web) -> None:
    def read_all(tag: str) -> set[str]:
        return {edge.ask(f"/tagged/{tag}/")[1] for edge in edges}

    with ExitStack() as purgers:
        for edge in edges:
            purgers.enter_context(run_purger(edge.folder / "cache" / "pages", edge.status_port))
        web.purges = ["all"]
        [changed], [other] = read_all("p1"), read_all("p2")
        time.sleep(3 * NEW_S)
        assert read_all("p1") == {changed}, "a tagged page has only the short TTL"
        assert not {"x-cache-tags", "x-accel-expires"} & {*map(str.lower, edges[0].ask("/tagged/p1/")[0].headers)}
        web.purges.append("p1")
        # The edges purge first, and fetch the old page again from an origin that is late.
        eventually(lambda: edges[0].ask("/tagged/p1/")[0].headers["X-Edge-Cache-Status"] == "MISS", "no purge", 20)
        purgers.enter_context(run_purger(home.balancer.folder / "pages", home.web_port))
        eventually(lambda: changed not in read_all("p1"), "an edge still serves the old page", within_s=20)
        assert read_all("p2") == {other}


def test_only_a_mini_cart_s_request_for_the_empty_cart_is_cached(edge: Edge) -> None:
    mini_cart = {"Content-Type": "application/json", "Cache-Control": "no-cache", "Referer": f"https://{SHOP}/"}
    others = ({"Cookie": "woocommerce_items_in_cart=1"}, {"Cart-Token": "a"}, {"Origin": "https://a"}, {"Referer": ""})
    responses = [edge.ask("/wp-json/wc/store/v1/cart", **mini_cart | more)[0] for more in ({}, *others)]  # type: ignore[arg-type]
    assert ["X-Edge-Cache-Status" in one.headers for one in responses] == [True] + [False] * len(others)


@pytest.mark.nightly
def test_the_maintenance_page_replaces_cached_pages(edges: list[Edge], web: Web) -> None:
    """Even if no cache was emptied. After any other 503, the stale page is served."""
    assert edges[0].ask("/closed/")[0].status == 200
    web.status, web.is_in_maintenance = 503, True
    try:
        eventually(lambda: edges[0].ask("/closed/")[0].status == 503, "the cached page is still served", 30)
    finally:
        web.status, web.is_in_maintenance = 200, False
    assert edges[0].ask("/closed/")[0].status == 200


def test_all_caches_are_emptied(
    edges: list[Edge], home: Front, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    edge, paths = edges[0], ("/emptied/", "/wp-includes/emptied.css")
    before = [edge.ask(path)[1] for path in paths]
    hosts = {"shop-lb-1": home.balancer.address, "us": edge.address}
    assert log_in_to([home.balancer, edge], tmp_path).clear_caches(hosts, media=True) == {}
    after = [edge.ask(path) for path in paths]
    assert [response.getheader("X-Edge-Cache-Status") for response, _ in after] == ["MISS", "MISS"]
    assert not {text for _, text in after} & {*before}


def test_a_renewed_certificate_goes_from_the_balancers_to_all_edges(
    edges: list[Edge], authority: trustme.CA, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The nightly `certificate` job does this."""
    renewed, balancer = tmp_path / "renewed.pem", "shop-lb-1"
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(renewed)
    doors = "\n".join(edge.let_in(tmp_path) for edge in edges)
    script = f'#!/bin/sh\nfor last; do :; done\nfor word; do case "$word" in\n{doors}\nesac; done\nexec cat {renewed}\n'
    (tmp_path / "ssh").write_text(script)  # a load balancer is only asked for its certificate
    (tmp_path / "ssh").chmod(0o755)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", tmp_path / "key"], check=True)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    hosts = {name: Host(edge.address, "ssh-ed25519 AAAA") for name, edge in zip(("us", "br"), edges, strict=True)}
    made = make_platform()
    shop = ShopConfig(f"https://{SHOP}", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "folder")
    balancing = replace(made.balancing, https=Https(acme=AcmeConfig("key")))
    platform = replace(made, shop=shop, balancing=balancing, edges=Edges(hosts))
    unused: Any = None
    ssh = Ssh("thems", tmp_path / "key", tmp_path)
    clients = Clients(unused, ssh, unused, unused, unused, unused, SystemClock(), {})
    facts = sound_facts(platform)
    ssh.trust_host_keys({facts.machines[balancer].address: "ssh-ed25519 AAAA"})
    held = replace(facts.get(BalancerFacts), certificates={balancer: parse_certificate(renewed.read_bytes())})
    facts = replace(facts.updated(held), at=time.time())

    def left(facts: Facts) -> tuple[Facts, list[Step]]:
        observed = observe_edges(platform, clients, facts, RefreshScope(frozenset(hosts)))
        return observed, [step for step in plan(platform, observed).steps if step.target in hosts]

    facts, steps = left(facts)
    assert [step.key for step in steps] == ["issue-certificate us", "issue-certificate br"]
    for step in steps:
        assert with_edge_steps(unused)(platform, clients, [step], facts) == {step.key: StepResult()}
    assert not left(facts)[1]
    wanted = x509.load_pem_x509_certificate(renewed.read_bytes()).public_bytes(Encoding.DER)
    eventually(lambda: {edge.certificate() for edge in edges} == {wanted}, "the old one is served", 10)
