"""The plugin Two Factor in a browser, with the password checked by one web server and the code by the other.

It needs the unpacked plugin as `two-factor` in the folder WOOCOMMERCE.
"""

import base64
import hmac
import re
import shutil
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml
from playwright.sync_api import Page, sync_playwright

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import run_lab
from tests.lab.shop import Vm
from tests.lab.wordpress_shop import run_php
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs.lab import mailbox

PLUGIN = Path(WOOCOMMERCE, "two-factor")
pytestmark = [
    pytest.mark.lab, pytest.mark.nightly, pytest.mark.woocommerce, pytest.mark.timeout(1500),
    pytest.mark.skipif(not PLUGIN.is_dir(), reason="NOT RUN: needs the plugin two-factor in the folder WOOCOMMERCE"),
]  # fmt: skip
SECRET = "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"


@pytest.fixture(scope="module")
def site(database_shop: DatabaseShop) -> DatabaseShop:
    shutil.rmtree(database_shop.layout.site)
    assert run_lab("site", "--dir", database_shop.layout.directory, "--parts", WOOCOMMERCE).returncode == 0
    file = database_shop.layout.site / "site.yaml"
    manifest = yaml.safe_load(file.read_text())
    manifest["plugins"]["two-factor"] = {"folder": str(PLUGIN)}
    file.write_text(yaml.safe_dump(manifest, sort_keys=False))
    database_shop.run("wordpress-update", "--yes")
    return database_shop


@pytest.fixture
def page() -> Iterator[Page]:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), chromium_sandbox=False)
        context = browser.new_context()
        context.route(re.compile(r"^https?://(?!shop\.localhost)"), lambda route: route.abort())
        context.set_default_timeout(120_000)
        yield context.new_page()
        browser.close()


@contextmanager
def without(shop: DatabaseShop, web: Vm) -> Iterator[None]:
    """Keep the load balancers from a web server."""

    def await_state(is_up: bool) -> None:
        def has_it() -> bool:
            return {shop.table(vm)["servers"][web.name]["state"] == "up" for vm in shop.tier("balancer")} == {is_up}

        eventually(has_it, f"{web.name} does not change its state", 60)

    shop.ssh(web, "sudo nft insert rule inet thems input iif != lo tcp dport 80 reject with tcp reset")
    await_state(is_up=False)
    try:
        yield
    finally:
        shop.ssh(web, "sudo systemctl reload thems-firewall")
    await_state(is_up=True)


def create_user(shop: DatabaseShop, name: str, role: str) -> int:
    login = f"'user_login' => '{name}', 'user_pass' => 'a-long-one', 'user_email' => '{name}@example.com'"
    return int(run_php(shop, f"echo wp_insert_user([{login}, 'role' => '{role}']);"))


def send_password(page: Page, shop: DatabaseShop, name: str, password: str) -> None:
    page.goto(f"{shop.layout.shop}/wp-login.php")
    page.wait_for_function("document.activeElement.id === 'user_login'")  # its script moves the focus
    page.fill("#user_login", name)
    page.fill("#user_pass", password)
    with page.expect_navigation():
        page.click("#wp-submit")


def is_logged_in(page: Page) -> bool:
    return any(cookie["name"].startswith("wordpress_logged_in") for cookie in page.context.cookies())


def read_emailed_code(shop: DatabaseShop) -> str:
    def find() -> list[str]:
        return re.findall(r"\b\d{8}\b", "".join(map(mailbox.format_email, mailbox.read_emails(shop.layout.mail))))

    return eventually(find, "no code has arrived", 60)[-1]


def compute_totp(_shop: DatabaseShop) -> str:
    """Return the current code of RFC 6238."""
    digest = hmac.digest(base64.b32decode(SECRET), int(time.time() / 30).to_bytes(8), "sha1")
    return f"{(int.from_bytes(digest[digest[-1] & 15 :][:4]) & 0x7FFFFFFF) % 10**6:06}"


@pytest.mark.parametrize("factor", ["email", "totp"])
def test_staff_need_a_second_factor(site: DatabaseShop, page: Page, factor: str) -> None:
    user = create_user(site, factor, "shop_manager")
    if factor == "totp":
        run_php(site, f"Two_Factor_Totp::get_instance()->set_user_totp_key({user}, '{SECRET}');")
        run_php(site, f"update_user_meta({user}, '_two_factor_enabled_providers', ['Two_Factor_Totp']);")
    first, second = site.tier("web")
    with without(site, second):
        send_password(page, site, factor, "a-long-one")
    assert not is_logged_in(page)
    with without(site, first), page.expect_navigation():
        page.fill("#authcode", {"email": read_emailed_code, "totp": compute_totp}[factor](site))  # that submits it
    assert is_logged_in(page), page.inner_text("body")


def test_customers_need_none(site: DatabaseShop, page: Page) -> None:
    create_user(site, "ada", "customer")
    send_password(page, site, "ada", "a-long-one")
    assert is_logged_in(page)


@pytest.mark.parametrize(("role", "sessions"), [("shop_manager", 0), ("customer", 1)])
def test_no_plugin_starts_a_session_that_needs_a_second_factor(site: DatabaseShop, role: str, sessions: int) -> None:
    user = create_user(site, f"another-{role}", role)
    code = f"wp_set_auth_cookie({user}); echo count(WP_Session_Tokens::get_instance({user})->get_all());"
    assert int(run_php(site, code)) == sessions
