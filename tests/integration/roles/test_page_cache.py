"""The full-page cache with real HAProxy and nginx: cache hits, bypasses, purging and stale content."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path

import pytest
import requests

from tests.support.balancer_lab import log_in_to
from tests.support.page_cache_lab import NEW_S, SHOP, Front, Web, start
from tests.support.ports import free_port
from tests.support.waiting import eventually
from thems_jobs.clients.haproxy import parse_backend_list
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.roles.balancer import BalancerFacts, list_page_cache_warnings

pytestmark = pytest.mark.timeout(120)


@pytest.fixture
def web() -> Iterator[Web]:
    web = Web()
    yield web
    web.server.shutdown()


@pytest.fixture
def fronts(web: Web, tmp_path: Path) -> Iterator[list[Front]]:
    """Two load balancers. The second is a cache peer of the first."""
    port, fronts = free_port(), []
    for number in (1, 2):
        (folder := tmp_path / str(number)).mkdir()
        fronts.append(start(folder, f"127.0.0.{number}", port))
        fronts[-1].balancer.put_up({"web-1": (web.address, 100)})
    eventually(lambda: fronts[0].ask("/ready/").headers.get("X-Cache-Status") == "HIT", "nginx does not respond", 20)
    eventually(lambda: peer_is_up(fronts[0]), "the peer is not up", 20)
    yield fronts
    for front in fronts:
        front.stop()


def peer_is_up(front: Front) -> bool:
    page = requests.get(f"http://127.0.0.1:{front.balancer.health_port}/;csv", timeout=5).text
    return any(line.startswith("peers,peer-2,") and ",UP," in line for line in page.splitlines())


def test_anonymous_visitors_share_a_page_and_carts_or_queries_bypass_the_cache(fronts: list[Front]) -> None:
    front = fronts[0]
    first = front.ask("/hats/").text
    assert front.ask("/hats/", Cookie="_ga=1; consent=yes").text == first
    assert front.ask("/hats/?utm_source=mail&gclid=x").text == first
    own = [
        front.ask("/hats/", Cookie="_ga=1; woocommerce_items_in_cart=1"), front.ask("/hats/", Cookie="thems_cart=2"),
        front.ask("/hats/?s=red"), front.ask("/hats/", Authorization="Basic x"), front.ask("/hats/", host="1.2.3.4"),
        front.ask("/wp-login.php"),
    ]  # fmt: skip
    assert len({first, *(answer.text for answer in own)}) == 7
    assert all("X-Cache-Status" not in answer.headers for answer in own)
    for path in ("/cart/", "/private/"):
        assert front.ask(path).text != front.ask(path).text, "a private page was served to another client"


def test_tracking_parameters_and_cookies_do_not_bypass_the_cache(fronts: list[Front]) -> None:
    front = fronts[0]
    front.ask("/bags/")
    for marks in (
        "gad_source=1&gad_campaignid=2&gbraid=3&gclid=4", "srsltid=5", "msclkid=6", "UTM_id=7&fbclid",
        "_gl=1*2&ttclid=x&", "utm_source=mail&utm_medium=a%26b",
        "mtm_campaign=8", "hsa_acc=1&hsa_cam=2", "ScCid=9", "mkt_tok=a-b",
    ):  # fmt: skip
        assert front.ask(f"/bags/?{marks}").headers.get("X-Cache-Status"), marks
        assert "X-Cache-Status" not in front.ask(f"/bags/?{marks}&colour=red").headers
    for cookie in ("wp_consent_marketing=allow", "wp-settings-1=x; _fbp=fb.1", "wp-wpml_current_language=de"):
        assert front.ask("/bags/", Cookie=cookie).headers.get("X-Cache-Status"), cookie
        assert "X-Cache-Status" not in front.ask("/bags/", Cookie=f"{cookie}; wp_woocommerce_session_1=x").headers
    for cookie in ("woo-share=x", "age_gate=18", "yay_currency_widget=3", "any_currency=EUR"):  # they change pages
        assert "X-Cache-Status" not in front.ask("/bags/", Cookie=f"_ga=1; {cookie}").headers, cookie


def test_responses_are_the_same_with_and_without_the_cache(fronts: list[Front], web: Web) -> None:
    front = fronts[0]
    for _ in range(2):  # a cache miss, then a hit
        assert front.ask("/moved").headers["Location"] == "/hats/"
        assert front.ask("/moved?gclid=1&utm_source=mail").headers["Location"] == "/hats/?gclid=1&utm_source=mail"
        for language in ("de", "pl"):
            answer = front.ask("/home", **{"Accept-Language": language})
            assert (answer.status_code, answer.headers["Location"]) == (302, f"/{language}/")
        for languages, status in (("de, en;q=0.5", 200), ("pl-PL,pl;q=0.9,en;q=0.8", 302), ("", 200), ("pl", 302)):
            assert front.ask("/", **{"Accept-Language": languages}).status_code == status, languages
        for path in ("/cart/", "/private/", "/prices/"):
            answer = front.ask(path, **{"Accept-Language": "de", "User-Agent": "a phone"})
            assert answer.status_code == 200
            assert (web.headers["accept-language"], web.headers["user-agent"]) == ("de", "a phone")
            assert ("Set-Cookie" in answer.headers) == (path == "/cart/")
            assert ("Cache-Control" in answer.headers) == (path == "/private/")
    assert "X-Cache-Status" not in front.ask("/film.mp4", Range="bytes=0-1").headers
    assert "X-Cache-Status" not in front.ask("/", Accept="application/activity+json").headers


def test_uncacheable_pages_work_immediately_after_a_vip_failover(fronts: list[Front]) -> None:
    """The second load balancer has seen them as a cache peer and knows that they are uncacheable."""
    for path, status in (("/cart/", 200), ("/private/", 200), ("/moved?gclid=1", 301), ("/home", 302)):
        assert [front.ask(path).status_code for front in fronts] == [status] * 2, path
    assert fronts[1].ask("/moved?gclid=1").headers["Location"] == "/hats/?gclid=1"


def test_status_warns_when_almost_no_page_can_be_cached(web: Web, tmp_path: Path) -> None:
    def list_warnings_after(paths: list[str], **headers: str) -> list[str]:
        for path in paths:
            front.ask(path, **headers)
        view, _ = parse_backend_list("shop-lb-1", json.dumps(front.balancer.show()))
        return list_page_cache_warnings(Facts(0, Unknown("not needed")).updated(BalancerFacts({"shop-lb-1": view})))

    front, web.takes_s = start(tmp_path, "127.0.0.1", free_port()), 0.0
    try:
        front.balancer.put_up({"web-1": (web.address, 100)})
        assert "X-Cache-Status" in front.ask("/ready/").headers
        assert list_warnings_after(["/cart/"] * 5) == [], "an idle shop"
        assert list_warnings_after(["/hats/"] * 40, Cookie="wordpress_logged_in_1=anna") == []
        [warning] = list_warnings_after(["/cart/"] * 40)
        assert "only 1 of 46 pages" in warning
        assert list_warnings_after([f"/rare/{number}/" for number in range(20)]) == [], "misses are no fault"
    finally:
        front.stop()


def test_client_headers_cannot_poison_a_cached_page(fronts: list[Front], web: Web) -> None:
    odd = {"X-Forwarded-Host": "evil.example", "X-Original-URL": "/admin", "Cookie": "_ga=secret", "Referer": "x"}
    fronts[0].ask("/coats/", **odd)
    assert web.headers.keys() <= {"host", "user-agent", "accept-encoding", "x-forwarded-proto", "connection"}
    assert web.headers["host"] == SHOP


def test_ten_thousand_requests_leak_no_private_page(fronts: list[Front], web: Web) -> None:
    """Ten shoppers each alternate between requests with and without a cart."""
    front, web.takes_s = fronts[0], 0.0

    def shop_around(person: int) -> int:
        browser, hits = HTTPConnection(front.balancer.address, front.balancer.port, timeout=20), 0
        for number in range(1000):
            cart = f"thems_cart={person}" if number % 2 else ""
            path = ("/hats/", "/coats/", "/cart/", f"/hats/?s={number % 7}", "/private/")[number % 5]
            browser.request("GET", path, headers={"Host": SHOP, **({"Cookie": cart} if cart else {})})
            answer = browser.getresponse()
            text = answer.read().decode()
            assert answer.status == 200
            assert text.startswith(f"{path} ")
            assert text.endswith(f" for {cart or 'all'}"), "the page belongs to another shopper"
            assert not (cart and answer.getheader("X-Cache-Status"))
            hits += answer.getheader("X-Cache-Status") in ("HIT", "STALE", "UPDATING")
        browser.close()
        return hits

    with ThreadPoolExecutor(10) as people:
        hits = sum(people.map(shop_around, range(10)))
    assert hits > 1000, "too few cache hits for the test to be meaningful"


def test_a_purged_page_is_removed_from_every_load_balancer(
    fronts: list[Front], web: Web, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "bin").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path / "bin"), prepend=":")
    balancers = log_in_to([front.balancer for front in fronts], tmp_path / "bin")
    hosts = {f"shop-lb-{number}": front.balancer.address for number, front in enumerate(fronts, 1)}
    phone = {"User-Agent": "Mobile", "Accept-Encoding": "gzip"}
    spelled = ["/sk%c3%b3ra/", "/sk%C3%B3ra/?gclid=1", "/s%6b%C3%B3ra/"]
    for front in fronts:
        before = {path: front.ask(path, **phone).text for path in spelled}
    other = fronts[0].ask("/other/").text
    web.status = 500  # the caches cannot refresh, so they would serve stale pages for half an hour
    time.sleep(2 * NEW_S)
    assert {path: fronts[1].ask(path, **phone).text for path in spelled} == before
    statuses = balancers.purge(hosts, SHOP, [], ["/skóra"])
    assert statuses == {host: {"/skóra": [500]} for host in hosts}
    assert [front.ask(path, **phone).status_code for front in fronts for path in spelled] == [500] * 6
    assert fronts[0].ask("/other/").text == other, "an unrelated page was purged"
    web.status = 200
    assert balancers.purge(hosts, SHOP, [], ["/sk%C3%B3ra/"]) == {host: {"/sk%C3%B3ra/": [200]} for host in hosts}


def test_pages_are_refreshed_and_served_stale_during_an_outage(fronts: list[Front], web: Web) -> None:
    first, second = fronts
    before = first.ask("/scarfs/").text
    eventually(lambda: first.ask("/scarfs/").text != before, "the page was never refreshed", 5 * NEW_S)
    shown = first.ask("/scarfs/").text
    cart = "/wp-json/wc/store/v1/cart"
    mini_cart = {"Content-Type": "application/json", "Cache-Control": "no-cache", "Referer": first.url}
    first.ask(cart, **mini_cart)
    web.status = 500  # its database is down
    time.sleep(3 * NEW_S)
    assert first.ask("/scarfs/").status_code == 200
    web.server.shutdown()
    web.server.server_close()
    time.sleep(8)  # until every health check has failed
    assert first.ask("/scarfs/").status_code == 200
    assert (first.ask(cart, **mini_cart).status_code, first.ask(cart).status_code) == (200, 503)
    first.stop()  # the VIP fails over to a load balancer that has had no client traffic
    path, number, *_ = second.ask("/scarfs/").text.split()
    assert path == "/scarfs/"
    assert int(number) >= int(shown.split()[1])
