"""An edge before its home: a real nginx, haproxy and the balancers' own nginx."""

import json
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from tests.support.balancer_lab import log_in_to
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
from thems_jobs.core.schema.platform import AcmeConfig, Administrator, Https, ShopConfig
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
        balancer_certificates=str(certificates), balancer_in_front=["127.0.0.1"],
    )  # fmt: skip
    front.balancer.put_up({"web-1": (web.address, 100)})
    yield front
    front.stop()


@pytest.fixture(scope="module")
def edges(home: Front, authority: trustme.CA, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Edge]]:
    folder = tmp_path_factory.mktemp("edges")
    at = f"127.0.0.1:{home.https_port}"
    edges = [
        Edge(folder / name, at, authority, address, edge_tells_home=name == "us")
        for name, address in (("us", "127.0.0.21"), ("br", "127.0.0.22"))
    ]
    eventually(lambda: edges[0].ask("/ready/")[0].status == 200, "no page comes from home", 20)
    yield edges
    for edge in edges:
        edge.stop()


@pytest.fixture
def edge(edges: list[Edge]) -> Edge:
    return edges[0]


def test_everybody_s_page_comes_from_the_edge_and_all_else_from_home(edge: Edge) -> None:
    """The web machine numbers its answers, so none can be shown to two people unless it was kept."""
    edge.ask("/hats/")
    shared = [edge.ask("/hats/", Cookie="_ga=1; wp_consent_marketing=allow"), edge.ask(MARKED, Cookie="_ga=2")]
    assert {answer.headers["X-Edge"] for answer, _ in shared} <= {"HIT", "STALE", "UPDATING"}
    own = [
        edge.ask("/hats/", Cookie="_ga=1; woocommerce_items_in_cart=1"), edge.ask("/hats/", Cookie="thems_cart=2"),
        edge.ask("/hats/?s=red"), edge.ask("/hats/", Authorization="Basic x"), edge.ask("/wp-login.php"),
        edge.ask("/hats/", "POST", "coat"),
    ]  # fmt: skip
    assert len({text for _, text in own} - {text for _, text in shared}) == len(own)
    assert not [answer for answer, _ in own if "X-Edge" in answer.headers]


def test_an_answer_is_the_same_as_at_home(edge: Edge) -> None:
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
            assert text != edge.ask(path)[1], "a page for one visitor was given to another"
            assert ("Set-Cookie" in answer.headers) == (path == "/cart/")
    assert edge.ask("/hats/", "PUT", "x")[0].status == 501, "home answers that"


def test_home_sees_the_visitor_and_believes_no_one_else(edge: Edge, web: Web) -> None:
    edge.ask("/wp-login.php", visitor="127.0.0.7", **{"X-Forwarded-For": "192.0.2.66"})
    assert web.headers["x-forwarded-for"] == "127.0.0.7"
    edge.ask("/coats/", **{"Cookie": "_ga=secret", "X-Forwarded-For": "192.0.2.66", "Referer": "x"})
    assert web.headers.keys() <= {"host", "user-agent", "accept-encoding", "x-forwarded-proto", "connection"}


def test_in_ten_thousand_requests_through_two_edges_nobody_gets_a_byte_of_another(edges: list[Edge], web: Web) -> None:
    """Ten people with carts, who also come with a second browser that has none."""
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
            assert text.endswith(f" for {cart or 'all'}"), "this is somebody else's page"
            assert path == "/cart/" or not answer.getheader("Set-Cookie")
            assert not (cart and answer.getheader("X-Edge"))
            kept += answer.getheader("X-Edge") in ("HIT", "STALE", "UPDATING")
        for browser in browsers:
            browser.close()
        return kept

    with ThreadPoolExecutor(10) as people:
        kept = sum(people.map(shop_around, range(10)))
    web.takes_s = 0.05
    assert kept > 1000, "without pages from the edges, this shows nothing"


def test_pages_go_on_while_home_is_away_and_orders_get_a_clear_answer(edges: list[Edge], home: Front) -> None:
    edge = edges[0]
    paths = ["/scarfs/", "/bags/", "/coats/"]
    for path in paths:
        assert edge.ask(path)[0].status == 200
    assert home.balancer.process
    with unplugged(home.balancer.process, home.nginx):
        time.sleep(2 * NEW_S)  # all pages are old now
        browser, slowest = edge.connect(), 0.0
        for number in range(60):
            began = time.monotonic()
            browser.request("GET", paths[number % 3], headers={"Host": SHOP})
            answer = browser.getresponse()
            assert (answer.status, bool(answer.read())) == (200, True)
            slowest = max(slowest, time.monotonic() - began)
            time.sleep(0.1)
        assert slowest < GIVEN_UP_S
        eventually((edge.run_folder / "away").exists, "it does not notice", 30)
        answer, text = edge.ask("/checkout/", "POST", "order", Cookie="thems_cart=1")
        assert (answer.status, answer.headers["Retry-After"]) == (503, "10")
        assert "Your cart is safe" in text
        assert edge.ask("/never-seen/")[0].status == 503
        assert edge.ask("/scarfs/")[0].status == 200
    order = ("/checkout/", "POST", "order")
    eventually(lambda: {each.ask(*order, Cookie="thems_cart=1")[0].status for each in edges} == {200}, "not back", 30)


def test_home_notes_whoever_was_shown_a_page_at_an_edge(web: Web, authority: trustme.CA, tmp_path: Path) -> None:
    """And nobody else: not the edge, which asks for the pages that all get."""
    (tmp_path / "certificates").mkdir()
    (tmp_path / "home").mkdir()
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(tmp_path / "certificates" / "shop.pem")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as log:
        log.bind(str(tmp_path / "log"))
        log.settimeout(10)
        home = start(
            tmp_path / "home", "127.0.0.1", free_port(), tmp_path / "log", logs_to="127.0.0.1:1",
            balancer_https_port=(port := free_port()), balancer_certificates=str(tmp_path / "certificates"),
            balancer_in_front=["127.0.0.1"],
        )  # fmt: skip
        home.balancer.put_up({"web-1": (web.address, 100)})
        edge = Edge(tmp_path / "us", f"127.0.0.1:{port}", authority, edge_tells_home=True)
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


def test_a_page_that_must_be_gone_is_on_no_edge(
    edges: list[Edge], home: Front, web: Web, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    balancers = log_in_to([home.balancer, *edges], tmp_path)
    hosts = {"shop-lb-1": home.balancer.address, "us": edges[0].address, "br": edges[1].address}
    before = [edge.ask("/sk%C3%B3ra/?gclid=1")[1] for edge in edges]
    web.status = 500  # nothing can be renewed
    time.sleep(2 * NEW_S)
    assert [edge.ask("/sk%C3%B3ra/")[1] for edge in edges] == before
    told = balancers.purge(hosts, SHOP, [], ["/skóra/"])
    web.status = 200
    assert [told[name] for name in ("us", "br")] == [{"/skóra/": [500]}] * 2


def test_a_renewed_certificate_goes_from_the_balancers_to_all_edges(
    edges: list[Edge], authority: trustme.CA, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As the job `certificate` does it each night."""
    renewed, balancer = tmp_path / "renewed.pem", "shop-lb-1"
    authority.issue_cert(SHOP).private_key_and_cert_chain_pem.write_to_path(renewed)
    doors = "\n".join(edge.let_in(tmp_path) for edge in edges)
    script = f'#!/bin/sh\nfor last; do :; done\nfor word; do case "$word" in\n{doors}\nesac; done\nexec cat {renewed}\n'
    (tmp_path / "ssh").write_text(script)  # nothing is asked of a balancer but its certificate
    (tmp_path / "ssh").chmod(0o755)
    (tmp_path / "key").touch()
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    hosts = {name: Host(edge.address, "ssh-ed25519 AAAA") for name, edge in zip(("us", "br"), edges, strict=True)}
    made = make_platform()
    shop = ShopConfig(f"https://{SHOP}", "site.yaml", "key", Administrator("anna", "a@example.com", "p"), "folder")
    balancing = replace(made.balancing, https=Https(authority=AcmeConfig("key")))
    platform = replace(made, shop=shop, balancing=balancing, edges=Edges(hosts))
    nobody: Any = None
    ssh = Ssh("thems", tmp_path / "key", tmp_path)
    clients = Clients(nobody, ssh, nobody, nobody, nobody, nobody, SystemClock(), {})
    facts = sound_facts(platform)
    ssh.trust_host_keys({facts.machines[balancer].address: "ssh-ed25519 AAAA"})
    held = replace(facts.get(BalancerFacts), certificates={balancer: parse_certificate(renewed.read_bytes())})
    facts = replace(facts.updated(held), at=time.time())

    def left(facts: Facts) -> tuple[Facts, list[Step]]:
        looked = observe_edges(platform, clients, facts, RefreshScope(frozenset(hosts)))
        return looked, [step for step in plan(platform, looked).steps if step.target in hosts]

    facts, steps = left(facts)
    assert [step.key for step in steps] == ["certify us", "certify br"]
    for step in steps:
        assert with_edge_steps(nobody)(platform, clients, [step], facts) == {step.key: StepResult()}
    assert not left(facts)[1]
    wanted = x509.load_pem_x509_certificate(renewed.read_bytes()).public_bytes(Encoding.DER)
    eventually(lambda: {edge.certificate() for edge in edges} == {wanted}, "visitors get the old one", 10)
