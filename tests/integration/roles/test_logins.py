"""Password guesses from many IP addresses, and XML-RPC, in a real WordPress."""

import re
from collections.abc import Iterator
from itertools import count

import pytest
import requests

from tests.support.loopback_shop import LoopbackShop, loopback_shop

pytestmark = pytest.mark.timeout(600)
PASSWORD, THROTTLED, MAX_FAILURES = "a-long-one", "Too many wrong passwords", 10
VISITORS = (f"198.51.100.{number}" for number in count(1))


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
