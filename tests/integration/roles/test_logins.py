"""Password guesses from many IP addresses, and XML-RPC, in a real WordPress."""

import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle

import pytest
import requests

from tests.support.loopback_shop import LoopbackShop, loopback_shop

pytestmark = pytest.mark.timeout(600)
PASSWORD, THROTTLED, MAX_FAILURES = "a-long-one", "Too many wrong passwords", 10
WINDOW_S = 900
VISITORS = map("198.51.100.{}".format, cycle(range(1, 255)))


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with loopback_shop(tmp_path_factory.mktemp("shop")) as shop:
        yield shop


def create_user(shop: LoopbackShop, name: str) -> str:
    shop.php(f"wp_create_user('{name}', '{PASSWORD}', '{name}@example.com');")
    return name


def log_in(shop: LoopbackShop, name: str, password: str, device: str = "") -> requests.Response:
    """Send the login form from a new IP address. `device` is the value of a device cookie."""
    form, cookies = {"log": name, "pwd": password}, {"Cookie": f"known_device={device}"}
    return shop.ask("/wp-login.php", "POST", next(VISITORS), data=form, headers=cookies)


def guess(shop: LoopbackShop, name: str, device: str = "") -> int:
    """Try wrong passwords until the account is throttled; return how many were checked. A window may end meanwhile."""
    names = [name, f"{name}@example.com", name.upper()] * MAX_FAILURES
    return next(number for number, one in enumerate(names) if THROTTLED in log_in(shop, one, "wrong", device).text)


def get_device(response: requests.Response) -> str:
    return str(re.findall(r"known_device=([^;]+)", response.headers["Set-Cookie"])[0])


def test_strangers_are_throttled_and_the_owner_s_browser_is_not(shop: LoopbackShop) -> None:
    anna, ben = create_user(shop, "anna"), create_user(shop, "ben")
    own, other = (get_device(log_in(shop, name, PASSWORD)) for name in (anna, ben))
    assert MAX_FAILURES <= guess(shop, anna) < 2 * MAX_FAILURES
    assert [THROTTLED in log_in(shop, anna, PASSWORD, device).text for device in ("", other, "a.b")] == [True] * 3
    assert [log_in(shop, anna, PASSWORD, own).status_code, log_in(shop, ben, PASSWORD).status_code] == [302, 302]
    assert guess(shop, anna, own) >= MAX_FAILURES, "a stolen device cookie is throttled too"
    visits = [shop.ask("/", headers={"Cookie": f"known_device={own}"}) for _ in range(2)]
    assert visits[-1].headers["X-Cache-Status"] == "HIT"


@pytest.mark.parametrize("name", ["fred", "gina@example.com"])
def test_parallel_guesses_get_the_same_allowance(shop: LoopbackShop, name: str) -> None:
    shop.php(f"wp_create_user('{name}', '{PASSWORD}', '{name.partition('@')[0]}@example.com');")
    window = time.time() // WINDOW_S
    with ThreadPoolExecutor(24) as threads:
        pages = [*threads.map(lambda _: log_in(shop, name, "wrong").text, range(24))]
    windows = 1 + time.time() // WINDOW_S - window
    assert MAX_FAILURES <= sum(THROTTLED not in page for page in pages) <= windows * MAX_FAILURES


def test_right_passwords_use_up_no_allowance(shop: LoopbackShop) -> None:
    hugo = create_user(shop, "hugo")
    assert {log_in(shop, hugo, PASSWORD).status_code for _ in range(MAX_FAILURES + 1)} == {302}


def test_a_new_password_forgets_the_browsers_of_the_old_one(shop: LoopbackShop) -> None:
    ida = create_user(shop, "ida")
    thief = get_device(log_in(shop, ida, PASSWORD))
    shop.php(f"wp_set_password('a-new-one', get_user_by('login', '{ida}')->ID);")
    guess(shop, ida)
    assert THROTTLED in log_in(shop, ida, "wrong", thief).text


def test_a_shared_browser_stays_known_to_each_account(shop: LoopbackShop) -> None:
    names, device = [create_user(shop, "dora"), create_user(shop, "emil")], ""
    for name in names:
        device = get_device(log_in(shop, name, PASSWORD, device))
    for name in names:
        guess(shop, name)
        assert log_in(shop, name, PASSWORD, device).status_code == 302


def test_a_password_reset_lets_the_owner_in_from_a_new_browser(shop: LoopbackShop) -> None:
    cora = create_user(shop, "cora")
    guess(shop, cora)
    key = shop.php(f"echo get_password_reset_key(get_user_by('login', '{cora}'));")
    link = shop.ask(f"/wp-login.php?action=rp&login={cora}&key={key}")
    cookies = {"Cookie": "; ".join(re.findall(r"wp-resetpass-[^;]+", link.headers["Set-Cookie"]))}
    form = {"rp_key": key, "pass1": "a-new-one", "pass2": "a-new-one"}
    reset = shop.ask("/wp-login.php?action=resetpass", "POST", data=form, headers=cookies)
    assert log_in(shop, cora, "a-new-one", get_device(reset)).status_code == 302


def test_xml_rpc_is_off_by_default(shop: LoopbackShop) -> None:
    call = "<methodCall><methodName>demo.sayHello</methodName></methodCall>"
    for path in ("/xmlrpc.php", "/xmlrpc.php/a"):
        response = shop.ask(path, "POST", data=call)
        assert (response.status_code, "xmlrpc: true" in response.text) == (403, True)
