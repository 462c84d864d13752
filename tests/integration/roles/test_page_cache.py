"""Pages from the balancers' memory, with a real haproxy and nginx: who gets them, also when all else is gone."""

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

pytestmark = pytest.mark.timeout(120)


@pytest.fixture
def web() -> Iterator[Web]:
    web = Web()
    yield web
    web.server.shutdown()


@pytest.fixture
def fronts(web: Web, tmp_path: Path) -> Iterator[list[Front]]:
    """Two balancers; the second can be asked by the first."""
    port, fronts = free_port(), []
    for number in (1, 2):
        (folder := tmp_path / str(number)).mkdir()
        fronts.append(start(folder, f"127.0.0.{number}", port))
        fronts[-1].balancer.put_up({"web-1": (web.address, 100)})
    eventually(lambda: fronts[0].ask("/ready/").headers.get("X-Memory") == "HIT", "nginx does not answer", 20)
    eventually(lambda: peer_is_up(fronts[0]), "the first does not find its peer", 20)
    yield fronts
    for front in fronts:
        front.stop()


def peer_is_up(front: Front) -> bool:
    page = requests.get(f"http://127.0.0.1:{front.balancer.health_port}/;csv", timeout=5).text
    return any(line.startswith("peers,peer-2,") and ",UP," in line for line in page.splitlines())


def test_all_get_one_page_but_who_has_a_cart_or_asks_for_more(fronts: list[Front]) -> None:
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
    assert all("X-Memory" not in answer.headers for answer in own)
    for path in ("/cart/", "/private/"):
        assert front.ask(path).text != front.ask(path).text, "a page for one visitor was given to another"


def test_what_only_scripts_read_costs_nobody_his_place(fronts: list[Front]) -> None:
    front = fronts[0]
    front.ask("/bags/")
    for marks in (
        "gad_source=1&gad_campaignid=2&gbraid=3&gclid=4", "srsltid=5", "msclkid=6", "UTM_id=7&fbclid",
        "_gl=1*2&ttclid=x&", "utm_source=mail&utm_medium=a%26b",
        "mtm_campaign=8", "hsa_acc=1&hsa_cam=2", "ScCid=9", "mkt_tok=a-b",
    ):  # fmt: skip
        assert front.ask(f"/bags/?{marks}").headers.get("X-Memory"), marks
        assert "X-Memory" not in front.ask(f"/bags/?{marks}&colour=red").headers
    for cookie in ("wp_consent_marketing=allow", "wp-settings-1=x; _fbp=fb.1", "wordpress_test_cookie=1"):
        assert front.ask("/bags/", Cookie=cookie).headers.get("X-Memory"), cookie
        assert "X-Memory" not in front.ask("/bags/", Cookie=f"{cookie}; wp_woocommerce_session_1=x").headers
    for cookie in ("woo-share=x", "age_gate=18", "yay_currency_widget=3"):  # with these, WordPress shows other pages
        assert "X-Memory" not in front.ask("/bags/", Cookie=f"_ga=1; {cookie}").headers, cookie


def test_an_answer_is_the_same_with_and_without_memory(fronts: list[Front], web: Web) -> None:
    """Here, `?a=1` goes by it."""
    front = fronts[0]
    for _ in range(2):  # from a web machine, then from memory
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
    assert "X-Memory" not in front.ask("/film.mp4", Range="bytes=0-1").headers
    assert "X-Memory" not in front.ask("/", Accept="application/activity+json").headers


def test_when_the_address_moves_visitors_get_their_own_pages_at_once(fronts: list[Front]) -> None:
    """The other balancer was asked for them before, by the first one, and knows that they are not for all."""
    for path, status in (("/cart/", 200), ("/private/", 200), ("/moved?gclid=1", 301), ("/home", 302)):
        assert [front.ask(path).status_code for front in fronts] == [status] * 2, path
    assert fronts[1].ask("/moved?gclid=1").headers["Location"] == "/hats/?gclid=1"


def test_nothing_of_one_visitor_reaches_a_page_for_all(fronts: list[Front], web: Web) -> None:
    odd = {"X-Forwarded-Host": "evil.example", "X-Original-URL": "/admin", "Cookie": "_ga=secret", "Referer": "x"}
    fronts[0].ask("/coats/", **odd)
    assert web.headers.keys() <= {"host", "user-agent", "accept-encoding", "x-forwarded-proto", "connection"}
    assert web.headers["host"] == SHOP


def test_in_ten_thousand_requests_nobody_gets_a_byte_of_another(fronts: list[Front], web: Web) -> None:
    """Ten people with carts, who also come with a second browser that has none."""
    front, web.takes_s = fronts[0], 0.0

    def shop_around(person: int) -> int:
        browser, from_memory = HTTPConnection(front.balancer.address, front.balancer.port, timeout=20), 0
        for number in range(1000):
            cart = f"thems_cart={person}" if number % 2 else ""
            path = ("/hats/", "/coats/", "/cart/", f"/hats/?s={number % 7}", "/private/")[number % 5]
            browser.request("GET", path, headers={"Host": SHOP, **({"Cookie": cart} if cart else {})})
            answer = browser.getresponse()
            text = answer.read().decode()
            assert answer.status == 200
            assert text.startswith(f"{path} ")
            assert text.endswith(f" for {cart or 'all'}"), "this is somebody else's page"
            assert not (cart and answer.getheader("X-Memory"))
            from_memory += answer.getheader("X-Memory") in ("HIT", "STALE", "UPDATING")
        browser.close()
        return from_memory

    with ThreadPoolExecutor(10) as people:
        from_memory = sum(people.map(shop_around, range(10)))
    assert from_memory > 1000, "without pages from memory, this shows nothing"


def test_a_page_that_must_be_gone_is_in_no_balancer_s_memory(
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
    web.status = 500  # nothing can be renewed, so all would be shown for half an hour
    time.sleep(2 * NEW_S)
    assert {path: fronts[1].ask(path, **phone).text for path in spelled} == before
    told = balancers.purge(hosts, SHOP, [], ["/skóra"])
    assert told == {host: {"/skóra": [500]} for host in hosts}
    assert [front.ask(path, **phone).status_code for front in fronts for path in spelled] == [500] * 6
    assert fronts[0].ask("/other/").text == other, "it has forgotten more than it should"
    web.status = 200
    assert balancers.purge(hosts, SHOP, [], ["/sk%C3%B3ra/"]) == {host: {"/sk%C3%B3ra/": [200]} for host in hosts}


def test_pages_are_renewed_and_stay_while_that_is_impossible(fronts: list[Front], web: Web) -> None:
    first, second = fronts
    before = first.ask("/scarfs/").text
    eventually(lambda: first.ask("/scarfs/").text != before, "never renewed", 5 * NEW_S)
    shown = first.ask("/scarfs/").text
    web.status = 500  # its database is away
    time.sleep(3 * NEW_S)
    assert first.ask("/scarfs/").status_code == 200
    web.server.shutdown()
    web.server.server_close()
    time.sleep(8)  # until every check has noticed it
    assert first.ask("/scarfs/").status_code == 200
    first.stop()  # the address moves to the other balancer, which no visitor has asked before
    assert second.ask("/scarfs/").text.split(" for ")[0] >= shown.split(" for ")[0]
