"""Rate limiting and the waiting room, with a real HAProxy."""

import csv
import re
import select
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from itertools import count
from urllib.parse import parse_qs

import pytest
import requests
from requests.adapters import HTTPAdapter

from tests.support.balancer_lab import ANNAS_COOKIE, ANNAS_KEY, BalancerLab, WebMachine
from tests.support.storefront import open_browser
from tests.support.waiting import eventually

LIMITS = {"password": 3, "login": 5, "xmlrpc": 0, "checkout": 5, "cart": 5, "search": 5, "product_query": 7, "page": 12}
PART = '--x\r\nContent-Disposition: form-data; name="{}"\r\n\r\n1\r\n--x--'
AT_ONCE = 2  # concurrent requests that the web server accepts
CROWD = 4 * AT_ONCE  # requests that overload it
HELD = "/slow?seconds=0"  # it lasts as long as `hold_slow_requests`
TURN = "/.well-known/thems-turn"
BROWSER = {"Accept": "text/html,*/*"}
# Java's HTTP client sends this Accept header by default.
REPORTS = {"Content-Type": "application/json", "Accept": "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2"}
PAID = "/index.php?rest_route=/thems-payu/v1/notifications/300746"
pytestmark = pytest.mark.timeout(120)


class Visitor(requests.Session):
    """A client with the given source IP address, or a unique one."""

    numbers = count(1)

    def __init__(self, balancer: BalancerLab, address: str = "") -> None:
        super().__init__()
        self.address = address or f"127.0.1.{next(self.numbers)}"
        self.url = f"http://{balancer.address}:{balancer.port}"
        self.mount("http://", _From(self.address))

    def ask(self, path: str, data: str | None = None, **headers: str) -> requests.Response:
        return self.request("GET" if data is None else "POST", self.url + path, data=data, headers=headers, timeout=40)

    def statuses(self, times: int, path: str, data: str | None = None, **headers: str) -> list[int]:
        return [self.ask(path, data, **headers).status_code for _ in range(times)]


class _From(HTTPAdapter):
    def __init__(self, address: str) -> None:
        self._address = address
        super().__init__()

    def init_poolmanager(self, *args: object, **more: object) -> None:
        super().init_poolmanager(*args, **{**more, "source_address": (self._address, 0)})


@pytest.fixture(scope="module")
def web() -> Iterator[WebMachine]:
    with closing(WebMachine("web-1")) as web:
        yield web


@pytest.fixture(scope="module")
def balancer(tmp_path_factory: pytest.TempPathFactory, web: WebMachine) -> Iterator[BalancerLab]:
    """A load balancer with rate limits. 127.0.0.9 is on the allowlist; 127.0.0.8 is a CDN, and 127.0.0.7 an edge."""
    balancer = BalancerLab(
        tmp_path_factory.mktemp("balancer"), f"check inter 1s fall 3 rise 2 maxconn {AT_ONCE}",
        balancer_server_maxconn=AT_ONCE, balancer_rate_limits=LIMITS,
        balancer_rate_limit_allowlist=["127.0.0.9", "10.0.0.0/8"], balancer_trusted_proxies=["127.0.0.8", "127.0.0.7"],
        balancer_edges=["127.0.0.7"],
    )  # fmt: skip
    balancer.start()
    balancer.put_up({"web-1": (web.address, 100)})
    yield balancer
    balancer.stop()


def await_requests(balancer: BalancerLab, expected: int) -> None:
    """Wait until this many requests are at the web server or in its queue."""

    def has_all() -> bool:
        page = requests.get(f"http://{balancer.address}:{balancer.health_port}/;csv", timeout=30).text
        rows = {(row["# pxname"], row["svname"]): row for row in csv.DictReader(page.splitlines())}
        count = int(rows["web", "web-1"]["scur"]) + int(rows["web", "BACKEND"]["qcur"])
        assert count == expected, f"it has {count}"
        return True

    eventually(has_all, f"the web server does not have {expected} requests", within_s=20)


def test_password_guessing_is_rate_limited(balancer: BalancerLab) -> None:
    robot, person = Visitor(balancer), Visitor(balancer)
    assert robot.statuses(7, "/wp-login.php", "log=anna&pwd=x") == [200] * 5 + [429] * 2
    for path, form in (
        ("//wp%2Dlogin.php", "log=anna"), ("/WP-login.php/x", "a=b"), ("/account/", "a=b&woocommerce%2dlogin-nonce=1"),
        ("/account/", "--x\r\nContent-Disposition: form-data; name=\"woocommerce-login-nonce\"\r\n\r\n1\r\n--x--"),
    ):  # fmt: skip
        assert robot.ask(path, form).status_code == 429, path
    assert "in ten minutes" in robot.ask("/wp-login.php", "log=anna").text
    assert robot.ask("/").status_code == 200
    assert person.ask("/wp-login.php", "log=anna").status_code == 200
    assert balancer.show()["turned_away"][f"login/{robot.address}"] == 7


@pytest.mark.parametrize(
    ("path", "form", "allowed"),
    [
        ("/wp-login.php?action=lostpassword", "user_login=anna", 3),
        ("/xmlrpc.php", "<methodCall/>", 0),
        ("/?wc-ajax=checkout", "billing_email=x", 5),
        ("/wp-json/wc/store/v1/checkout", "{}", 5),
        ("/hats/?add-to-cart=7", None, 5),
        ("/?rest_route=%2Fwc%2Fstore%2Fv1%2Fcart%2Fadd-item", "{}", 5),
        ("/?s=red+hat", None, 5),
        ("/hats/?s=", None, 9),
        ("/?post_type=product&min_price=3&filter_color=a,b", None, 5),
        ("/shop/page/2/?orderby=price", None, 5),
        ("/shop/?filter_gr%C3%B6sse=m", None, 5),
        ("/shop/?rating_filter=5", None, 5),
        ("/wp-json/wc/store/v1/products?orderby=price&min_price=3", None, 7),
        ("/?rest_route=/wc/store/v1/products/collection-data&calculate_price_range=true", None, 7),
        ("/wp-json/wc/store/v1/products/7?_locale=user", None, 9),
        ("/product/hat/?attribute_pa_color=red", None, 9),
        ("/wp-admin/edit.php?orderby=date", None, 9),
        ("/wp-admin/edit.php?s=red", None, 9),
        ("/?wc-ajax=get_refreshed_fragments", "time=1", 9),
        ("/?wc-ajax=update_order_review", "post_data=woocommerce-process-checkout-nonce%3D1", 9),
        ("/wp-comments-post.php", "comment=hi", 9),
        ("/wp-json/wc/store/v1/checkout", None, 9),
        # Alternative spellings that WordPress and WooCommerce accept.
        ("/wp-login.php?%", "log=anna", 5),
        ("/my-account/", "login=1&username=anna&password=x&_wpnonce=1&x=%", 5),
        ("/my-account/", "wc.reset.password=1&user_login=anna", 3),
        ("/wp-admin/admin-ajax.php?action=woocommerce_checkout", "a=b", 5),
        ("/checkout/", "woocommerce_checkout_place_order=1&_wpnonce=1", 5),
        ("/checkout/?key=x", PART.format("woocommerce_pay"), 5),
        ("/?wc-ajax=check%3Cb%3Eout", "a=b", 5),
        ("/?wc-ajax=%20checkout", "a=b", 5),
        ("/wp-json/wc/store/v1/checkout?_method=POST", None, 5),
        ("/wp-json/batch/v1", r'{"requests": [{"path": "\/wc\/store\/v1\/checkout"}]}', 5),
        ("/wp-json/batch/v1", r'{"requests": [{"path": "\u002fwc\u002fstore\u002fcheckout"}]}', 5),
        ("/hats/", PART.format("add-to-cart"), 5),
        ("/search/red/", None, 5),
        ("/?a=%00&s=red", None, 5),
        ("/?+s%5B%5D=red", None, 5),
        ("/wp-admin/../?s=red", None, 5),
    ],
)
def test_limits(balancer: BalancerLab, path: str, form: str | None, allowed: int) -> None:
    statuses = Visitor(balancer).statuses(9, path, form)
    assert statuses == [200] * allowed + [429] * (9 - allowed)


@pytest.mark.parametrize(
    ("path", "form", "headers"),
    [
        # The block checkout saves a draft at each change, and keeps the cart up to date meanwhile.
        ("/wp-json/wc/store/v1/checkout?_locale=user", '{"payment_method": "cod"}', {"X-HTTP-Method-Override": "PUT"}),
        ("/?rest_route=/wc/store/v1/checkout", "{}", {"X-HTTP-Method-Override": "patch"}),
        ("/wp-json/wc/store/v1/batch", '{"requests": [{"path": "/wc/store/v1/cart/update-customer"}]}', {}),
        # The classic checkout and payment plugins post the whole form in their AJAX requests.
        ("/?wc-ajax=update_order_review", "woocommerce-process-checkout-nonce=1&payment_method=cod", {}),
        ("/?wc-ajax=apply_coupon&x=1", "coupon=a&woocommerce-process-checkout-nonce=1", {}),
        ("/?wc-ajax=wc_stripe_create_intent", "woocommerce-process-checkout-nonce=1&_wp_http_referer=/checkout/", {}),
        ("/wp-admin/admin-ajax.php", "action=parcel_lockers&woocommerce-process-checkout-nonce=1", {}),
    ],
)
def test_filling_in_the_checkout_is_not_rate_limited(
    balancer: BalancerLab, path: str, form: str, headers: dict[str, str]
) -> None:
    assert Visitor(balancer).statuses(12, path, form, **headers) == [200] * 12


@pytest.mark.parametrize(
    ("path", "form"),
    [
        ("/wp-json/wc/store/v1/checkout?_method=POST", "{}"),
        ("/?wc-ajax=checkout", "a=b"),
        ("/wp-login.php", "log=anna"),
        ("/?wc-ajax=apply_coupon", "woocommerce_checkout_place_order=1&woocommerce-process-checkout-nonce=1"),
        ("/?wc-ajax=apply_coupon&wc-ajax=checkout", "a=b"),
    ],
)
def test_bots_cannot_disguise_requests_as_checkout_updates(balancer: BalancerLab, path: str, form: str) -> None:
    headers = {"X-HTTP-Method-Override": "PUT"}
    assert Visitor(balancer).statuses(9, path, form, **headers) == [200] * 5 + [429] * 4


@pytest.mark.parametrize(
    "login",
    [
        {"Authorization": ANNAS_KEY}, {"Cookie": f"_ga=1; {ANNAS_COOKIE}; wp-settings-1=a"},
        {"Cookie": f"{ANNAS_COOKIE}; a=b", "X-HTTP-Method-Override": "PUT"},
    ],
)  # fmt: skip
def test_staff_and_api_clients_are_not_rate_limited(balancer: BalancerLab, login: dict[str, str]) -> None:
    one = Visitor(balancer)
    assert "X-Known" not in one.ask("/", **login).headers
    for path, form in (
        ("/wp-json/wc-analytics/customers?search=ann", None),
        ("/wp-json/wc/v3/customers", '{"username": 1, "password": 2}'),
        ("/wp-json/wp/v2/pages/7", '{"content": "?add-to-cart=7 [woocommerce_checkout_place] username password"}'),
        ("/wp-json/batch/v1", r'{"requests": ["\u002f"]}'),
    ):  # fmt: skip
        assert one.statuses(20, path, form, **login) == [200] * 20, path


def test_forged_staff_credentials_are_rate_limited(balancer: BalancerLab) -> None:
    """This also holds if real staff use the same IP address."""
    anna = Visitor(balancer)
    assert anna.statuses(9, "/?s=hat", Cookie=ANNAS_COOKIE) == [200] * 9
    forged = ANNAS_COOKIE.replace("secret", "guess")
    assert anna.statuses(9, "/?s=hat", Cookie=forged)[-3:] == [429] * 3
    assert anna.statuses(3, "/?s=hat", Cookie=ANNAS_COOKIE) == [200] * 3
    robot = Visitor(balancer)
    assert set(robot.statuses(20, "/wp-json/wc/v3/orders", Authorization="Basic Z3Vlc3M6MQ==")[8:]) == {429}
    assert robot.ask("/").status_code == 200
    many = Visitor(balancer)
    guesses = [many.ask("/wp-json/wc/v3/orders", Authorization=f"Basic {number}").status_code for number in range(12)]
    assert guesses[8:] == [429] * 4


def test_only_a_trusted_proxy_may_name_a_client_s_address_or_country(balancer: BalancerLab) -> None:
    def list_passed(address: str, names: set[str]) -> set[str]:
        seen = Visitor(balancer, address).ask("/headers", None, **dict.fromkeys(names, "claimed")).text
        return {name for name in names if f"\n{name.lower()}: claimed" in f"\n{seen.lower()}"}

    of_proxies = {
        "X-Real-IP", "Client-IP", "True-Client-IP", "CF-Connecting-IP", "X-Cluster-Client-IP", "X-Sucuri-ClientIP",
        "CF-IPCountry", "X-Country-Code", "GeoIP-Country-Code", "CloudFront-Viewer-Country", "CF-Visitor", "X-Host",
        "X-Url-Scheme", "Front-End-Https", "Remote-Addr", "X-Original-Forwarded-For",
    }  # fmt: skip
    never = {"Forwarded", "Forwarded-For", "X-Forwarded", "X-Forwarded-Host", "X-Forwarded-Ssl", "X-Original-URL"}
    never |= {name.replace("-", "_") for name in of_proxies | never}
    others = {"X-WP-Nonce", "Cart-Token", "Stripe-Signature", "OpenPayu-Signature", "X-Client-Id", "X-Zip", "api_key"}
    for address, passed in (("", others), ("127.0.0.7", others), ("127.0.0.8", others | of_proxies)):
        assert list_passed(address, of_proxies | never | others) == passed, address
    relayed = {"X-Forwarded-For": "192.0.2.1", "X-Real-IP": "claimed"}
    assert "x-real-ip: 192.0.2.1" in Visitor(balancer, "127.0.0.8").ask("/headers", None, **relayed).text


def test_api_clients_get_the_429_as_json_or_xml(balancer: BalancerLab) -> None:
    for path, headers in (
        ("/wp-json/wc/store/v1/products?search=hat", {}), ("/?rest_route=/wc/store/v1/products&search=hat", {}),
        ("/?s=hat", {"X-Requested-With": "XMLHttpRequest"}), ("/?s=hat", {"Accept": "application/json"}),
    ):  # fmt: skip
        robot = Visitor(balancer)
        robot.statuses(5, path, **headers)
        answer = robot.ask(path, **headers)
        assert (answer.status_code, answer.json()["data"]["status"]) == (429, 429)
        assert answer.headers["Retry-After"] == "600"
    assert "<faultCode>" in Visitor(balancer).ask("/xmlrpc.php", "<methodCall/>").text.replace("<name>", "<").replace(
        "</name>", ">"
    )


def test_forms_that_only_wordpress_recognizes_are_counted_through_x_costly(balancer: BalancerLab) -> None:
    robot, person = Visitor(balancer), Visitor(balancer)
    guesses = robot.statuses(60, "/guess", "x" * 20_000 + "&username=anna&password=x")
    assert guesses == [200] * 51 + [429] * 9
    assert "X-Costly" not in person.ask("/guess", "a=b").headers
    assert robot.ask("/").status_code == 200


def test_a_bot_cannot_use_a_shopper_cookie_for_unlimited_priority(balancer: BalancerLab) -> None:
    robot = Visitor(balancer)
    assert robot.statuses(20, "/hats/", Cookie="wp_x=1") == [200] * 12 + [429] * 8
    assert robot.ask("/wp-content/style.css?x=1", Cookie="wp_x=1").status_code == 200
    assert robot.ask("/hats/?x=.css", Cookie="wp_x=1").status_code == 429
    assert robot.ask("/hats/").status_code == 200, "without the cookie, this limit does not apply"


def test_clients_that_share_an_ip_address_get_a_higher_limit(balancer: BalancerLab) -> None:
    company = Visitor(balancer).address
    for _ in range(20):
        person = Visitor(balancer, company)
        assert person.statuses(6, "/picture") == [200] * 6
        assert person.ask("/hats/?add-to-cart=7").status_code == 200
    greedy = [status for _ in range(40) for status in person.statuses(6, "/picture") + person.statuses(1, "/?s=a")]
    assert 429 not in greedy
    assert 429 in person.statuses(20, "/?s=a")


def test_the_allowlist_and_trusted_proxies_are_honoured(balancer: BalancerLab) -> None:
    assert 429 not in Visitor(balancer, "127.0.0.9").statuses(20, "/?s=hat")
    front = Visitor(balancer, "127.0.0.8")
    assert front.statuses(7, "/?s=hat", **{"X-Forwarded-For": "10.1.2.3, 192.0.2.1"}) == [200] * 5 + [429] * 2
    assert front.ask("/?s=hat", **{"X-Forwarded-For": "192.0.2.1, 2001:db8::1"}).status_code == 200
    liar = Visitor(balancer)
    assert liar.statuses(7, "/?s=hat", **{"X-Forwarded-For": "10.1.2.3"})[-1] == 429


def test_payment_notifications_are_not_rate_limited(balancer: BalancerLab) -> None:
    provider, robot = Visitor(balancer), Visitor(balancer)
    sold = '{"order": {"products": [{"name": "Cash register"}, {"name": "add-to-cart="}]}}'
    assert provider.statuses(20, PAID, sold, **REPORTS) == [200] * 20
    login, form = (
        "woocommerce-login-nonce=1&username=a&password=b",
        {"Content-Type": "application/x-www-form-urlencoded"},
    )
    assert robot.statuses(7, PAID, login, **form) == [200] * 5 + [429] * 2, "WordPress would read this as a login"
    assert robot.ask(f"{PAID}&wc-ajax=login", sold, **REPORTS).status_code == 429


def test_a_large_post_body_arrives_intact(balancer: BalancerLab) -> None:
    text = "x" * 300_000
    assert Visitor(balancer).ask("/comment", text).text == text


def test_unfinished_uploads_leave_workers_for_other_visitors(balancer: BalancerLab, web: WebMachine) -> None:
    with ExitStack() as stack:
        before = web.asked
        for _ in range(CROWD):
            upload = stack.enter_context(socket.create_connection((balancer.address, balancer.port)))
            upload.sendall(b"POST /review HTTP/1.1\r\nHost: shop\r\nContent-Length: 60000\r\n\r\n" + b"x" * 30_000)
        eventually(lambda: web.asked > before, "no upload reaches the web server", within_s=20)
        assert Visitor(balancer).ask("/comment", "a=b", **BROWSER).status_code == 200
        assert Visitor(balancer).ask("/", **BROWSER).status_code == 200, "the waiting room stays closed"
    await_requests(balancer, 0)


def test_client_headers_that_override_the_url_are_removed(balancer: BalancerLab) -> None:
    names = ("X-Forwarded-Host", "X-Forwarded-Port", "X-Original-URL", "X-Rewrite-URL", "Forwarded", "Proxy")
    odd = dict.fromkeys(names, "evil")
    assert "evil" not in Visitor(balancer).ask("/headers", **odd).text


def test_admitted_visitors_overtake_no_queued_page_or_synthetic_check(balancer: BalancerLab, web: WebMachine) -> None:
    """They would starve in a long overload: the visitor got a 503, and the check reported an outage."""
    with ExitStack() as stack:
        sent = count(1)

        def send(path: str, headers: dict[str, str]) -> HTTPConnection:
            connection = stack.enter_context(closing(HTTPConnection(balancer.address, balancer.port, timeout=30)))
            connection.request("GET", path, headers=headers)
            await_requests(balancer, next(sent))
            return connection

        with web.hold_slow_requests():
            busy = [send(HELD, {}) for _ in range(AT_ONCE)]
            queued = [send("/hats/", BROWSER), send("/hats/", {"User-Agent": "thems-shop-check"})]
            admitted = [send("/slow?seconds=5", {"Cookie": "shop_turn=in"}) for _ in range(AT_ONCE)]
        assert [one.getresponse().status for one in queued] == [200, 200]
        assert not select.select([one.sock for one in admitted], [], [], 0)[0], "later requests were answered first"
        assert {one.getresponse().status for one in (*busy, *admitted)} == {200}


@contextmanager
def occupied(balancer: BalancerLab, web: WebMachine, clients: int) -> Iterator[ThreadPoolExecutor]:
    """Keep this many requests at the web server or in its queue. Yield threads for requests that will wait too."""
    with ThreadPoolExecutor(2 * clients + 1) as threads, web.hold_slow_requests():
        for _ in range(clients):
            threads.submit(Visitor(balancer).ask, HELD)
        await_requests(balancer, clients)
        yield threads


def test_under_overload_shoppers_with_carts_skip_the_waiting_room(balancer: BalancerLab, web: WebMachine) -> None:
    with occupied(balancer, web, CROWD) as threads:
        answer = (visitor := Visitor(balancer)).ask("/hats/", **BROWSER)
        assert (answer.status_code, "You are in the queue" in answer.text) == (429, True)
        item = "product_id=7&quantity=2"
        assert visitor.ask("/?wc-ajax=add_to_cart", item, Referer="http://shop/hats/?x").json() == {
            "error": True, "product_url": "http://shop/hats/?add-to-cart=7&quantity=2"
        }  # fmt: skip
        passing = [
            threads.submit(Visitor(balancer).ask, PAID, "{}", **REPORTS),
            threads.submit(Visitor(balancer).ask, "/checkout/", **BROWSER, Cookie="woocommerce_items_in_cart=1"),
            threads.submit(Visitor(balancer).ask, "/?wc-api=paid", "order=7"),
            threads.submit(Visitor(balancer).ask, "/checkout/", **BROWSER, Cookie="idle_wc_session_1f=a"),
            # Forms that the waiting room's page cannot keep, or must not submit again.
            threads.submit(
                Visitor(balancer).ask, "/wp-comments-post.php", "comment=Fine", **BROWSER, Origin=visitor.url
            ),
            threads.submit(Visitor(balancer).ask, "/hat/", "add-to-cart=7", **BROWSER, Origin="https://other.example"),
            threads.submit(
                Visitor(balancer).ask, "/hat/", "add-to-cart=7&x=" + "x" * 7000, **BROWSER, Origin=visitor.url
            ),
        ]
        await_requests(balancer, CROWD + len(passing))
    assert [one.result().status_code for one in passing] == [200] * len(passing)


@pytest.mark.load_sensitive(reason="HAProxy calls a ticket every 1.5 s, so all visitors must poll within that time")
def test_after_an_overload_visitors_are_admitted_in_order_of_arrival(balancer: BalancerLab, web: WebMachine) -> None:
    def comes_in(visitor: Visitor) -> bool:
        return visitor.ask("/hats/", **BROWSER).status_code == 200

    line, admitted = [Visitor(balancer) for _ in range(6)], list[Visitor]()
    with occupied(balancer, web, CROWD):
        assert not comes_in(Visitor(balancer))
        before = balancer.show()["turned_away"]["rush"]
        assert not any(map(comes_in, line))
        places = [visitor.ask(f"{TURN}?count={n % 2}").json()["place"] for n, visitor in enumerate(line)]
        assert places == [*range(places[0], places[0] + len(line))]
        assert balancer.show()["turned_away"]["rush"] == before + 6 + 3, "a visitor counts once in ten seconds"

    def are_all_in() -> bool:  # the last to arrive polls first
        admitted.extend(one for one in line[::-1] if one not in admitted and one.ask(TURN).status_code == 204)
        return len(admitted) == len(line)

    with occupied(balancer, web, AT_ONCE // 2):
        assert not comes_in(Visitor(balancer)), "a newcomer has jumped the queue"
        eventually(are_all_in, "some are never admitted", within_s=40)
        assert admitted == line
        assert all(map(comes_in, line)), "an admitted client must stay admitted"
    assert all(comes_in(Visitor(balancer)) for _ in range(3)), "a client waits although all workers are free"


@pytest.mark.parametrize("encoding", ["multipart/form-data", "application/x-www-form-urlencoded"])
def test_the_waiting_room_submits_a_browser_s_form_on_admission(
    balancer: BalancerLab, web: WebMachine, encoding: str
) -> None:
    # The browser requests nothing before the click. A request for the page or its favicon would join the crowd.
    form = f"""<meta charset=utf-8><link rel=icon href=data:,><form method=post action=/hat/ enctype={encoding}>
        <input name=submit value='Żółć "%s"'><input type=file name=logo><button name=add-to-cart value=7>Add</button>"""
    with open_browser() as page:
        page.set_default_timeout(30_000)
        page.route("**/form/", lambda route: route.fulfill(body=form, content_type="text/html"))
        page.goto(f"http://127.0.0.1:{balancer.port}/form/")
        with occupied(balancer, web, CROWD):
            page.get_by_role("button", name="Add").click()
            page.get_by_text("Your item will be added to your cart then.").wait_for()
            page.get_by_text(re.compile("You are (next|number)")).wait_for()
            admitted = page.expect_response(lambda one: one.request.method == "POST" and one.status == 200)
        with admitted as sent:
            pass
        fields = parse_qs(sent.value.request.post_data or "")
    assert {name: fields[name] for name in ("submit", "add-to-cart")} == {"submit": ['Żółć "%s"'], "add-to-cart": ["7"]}


def test_slow_readers_do_not_block_other_clients(balancer: BalancerLab, web: WebMachine) -> None:
    with ExitStack() as stack:
        readers, before = [stack.enter_context(socket.socket()) for _ in range(5 * AT_ONCE)], web.asked
        for reader in readers:
            reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
            reader.connect((balancer.address, balancer.port))
            reader.sendall(b"GET /long HTTP/1.1\r\nHost: shop\r\n\r\n")
        eventually(lambda: web.asked == before + len(readers), "the first readers hold the workers", within_s=20)
        await_requests(balancer, 0)
        assert Visitor(balancer).ask("/").status_code == 200


@pytest.mark.parametrize(
    "request_of_two",
    [
        "Content-Length: 0\r\nContent-Length: 30\r\n\r\nGET /evil HTTP/1.1\r\nHost: shop\r\n\r\n",
        "Transfer-Encoding: xchunked\r\n\r\n0\r\n\r\nGET /evil HTTP/1.1\r\nHost: shop\r\n\r\n",
        "Transfer-Encoding : chunked\r\nContent-Length: 5\r\n\r\n0\r\n\r\nGET /evil HTTP/1.1\r\nHost: shop\r\n\r\n",
        "X-Long: " + "x" * 40_000 + "\r\n\r\n",
    ],
)
def test_request_smuggling_is_rejected(balancer: BalancerLab, request_of_two: str) -> None:
    """Otherwise part of the request could be parsed as the start of another client's request."""
    with socket.create_connection((balancer.address, balancer.port), 5) as connection:
        connection.sendall(f"POST /comment HTTP/1.1\r\nHost: shop\r\n{request_of_two}".encode())
        answer = b"".join(iter(lambda: connection.recv(65536), b""))
    assert answer.startswith(b"HTTP/1.1 400 ")
    assert answer.count(b"HTTP/1.1") == 1
