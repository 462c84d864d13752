"""A staging site beside WooCommerce with everything on: its branch, its isolation, and its anonymized data."""

import gzip
import re
import secrets
import shutil
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import BrowserContext, sync_playwright

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import run_lab
from tests.lab.shop import Vm
from tests.lab.wordpress_shop import Browser, edit, picture, run_php, upload
from tests.support import anonymizing
from tests.support.anonymizing import CUSTOMER, list_lines_with_markers
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs.clients.browser import NO_ORDER, BrowserSession
from thems_jobs.lab import mailbox
from thems_jobs.lab.first_day import change_platform

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.woocommerce, pytest.mark.timeout(2400)]
STORE = "/wp-json/wc/store/v1"
TOTALS = "SELECT COUNT(*), SUM(total_amount) FROM shop.wp_wc_orders"
ON_STAGING = "sudo mariadb --no-defaults --socket=/var/lib/mysql-thems-backup/socket -BN -e"
# Prints what PHP's account on staging reaches, with a listener in the place of a local resolver.
PROBE = """
import socket, subprocess
listener = socket.socket(type=socket.SOCK_DGRAM); listener.bind(("127.0.0.53", 53)); listener.settimeout(2)
for user in ("root", "trial"):
    def run(*command): return subprocess.run(["runuser", "-u", user, "--", *command], capture_output=True).returncode
    run("bash", "-c", "echo query > /dev/udp/127.0.0.53/53")
    try: dns = bool(listener.recv(99))
    except TimeoutError: dns = False
    print(user, dns, not run("busctl", "list"), not run("timeout", "3", "bash", "-c", "< /dev/tcp/10.77.0.1/25"))
"""


@dataclass
class Site:
    """The shop, with a picture, and its staging site for the branch `theme`."""

    shop: DatabaseShop
    url: str
    picture: str
    began: float

    @property
    def password(self) -> str:
        return self.shop.run("staging", "password").said.strip()

    @property
    def vms(self) -> list[Vm]:
        """The database node and the web server."""
        return sorted((vm for vm in self.shop.vms() if "phase-staging" in vm.tags), key=lambda vm: vm.name)

    def open(self, is_authorized: bool = True) -> Browser:
        browser = Browser(self.shop)
        browser.headers["Host"] = urlsplit(self.url).netloc
        browser.auth = ("staging", self.password if is_authorized else "guess")
        return browser


def commit(shop: DatabaseShop, branch: str, footer: str) -> None:
    """Commit a change of the shop's plugin to a branch, and return to main."""

    def git(*arguments: str) -> int:
        command = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@example.com", *arguments]
        return subprocess.run(command, cwd=shop.layout.site, capture_output=True, check=False).returncode

    _ = git("init", "-b", "main"), git("add", "-A"), git("commit", "-m", "live")
    assert not git("switch", branch) or not git("switch", "-c", branch)
    edit(shop, "1.1.0", f"add_action('wp_footer', fn() => print {footer});")
    assert (git("commit", "-am", footer), git("switch", "main")) == (0, 0)


@pytest.fixture(scope="module")
def site(full_shop: DatabaseShop) -> Site:
    shop, url = full_shop, full_shop.layout.shop.replace("//", "//staging.")
    assert run_lab("site", "--dir", shop.layout.directory, "--parts", WOOCOMMERCE).returncode == 0
    manifest, payu = shop.layout.site / "site.yaml", "plugins:\n  thems-payu: {folder: plugins/thems-payu}\n"
    manifest.write_text(manifest.read_text().replace("plugins:\n", payu))
    shop.start("wordpress-update", "--accept-visual-changes", "--yes").wait()
    buyer = Browser(shop)
    buyer.headers["Nonce"] = buyer.visit("GET", f"{STORE}/cart").headers["Nonce"]
    item = {"id": buyer.visit("GET", f"{STORE}/products").json()[0]["id"], "quantity": 1}
    buyer.post(f"{buyer.computer}{STORE}/cart/add-item", json=item)
    order = {"billing_address": CUSTOMER, "payment_method": "cod"}
    assert buyer.post(f"{buyer.computer}{STORE}/checkout", json=order).json()["status"] == "processing"
    run_php(shop, anonymizing.PLANT + anonymizing.PLANT_IN_WOOCOMMERCE)
    (editor := Browser(shop)).log_in(shop)
    path = urlsplit(upload(editor, "hat.png", picture(600, 400)).json()["source_url"]).path
    change_platform(shop.layout, {"shop.staging_urls": [url]})
    commit(shop, "theme", "'first commit'")
    assert "thems-jobs provision" in shop.run("staging", "up", "theme", "--yes", exit_code=4).said
    shop.run("provision", "--yes")
    shop.run("certificate", "--yes")
    began = time.time()
    print(said := shop.run("staging", "up", "theme", "--yes").said)
    assert "unknown_letters" in said
    return Site(shop, url, path, began)


@pytest.fixture
def context(site: Site) -> Iterator[BrowserContext]:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), chromium_sandbox=False)
        made = browser.new_context(
            ignore_https_errors=True, http_credentials={"username": "staging", "password": site.password}
        )
        made.route(re.compile(r"^https?://(?!(staging\.)?shop\.localhost)"), lambda route: route.abort())
        yield made
        browser.close()


def test_no_marker_is_on_its_disks_or_in_a_dump(site: Site) -> None:
    search = (
        "sudo grep -rlsi -e zqxfirst -e zqx@example -e zqxsecret -e zqxstreet /var /srv/shop/shared/staging /run /tmp"
    )
    for vm in site.vms:
        assert site.shop.ssh(vm, f"{search} --exclude-dir=journal --exclude-dir=log --devices=skip; true") == "", (
            vm.name
        )
    member = site.shop.tier("db")[0]
    assert site.shop.ssh(member, "sudo grep -rlsi zqxfirst /var/lib/mysql /var/lib/mysql-binlog; true") != ""
    assert site.shop.ssh(site.vms[0], f"{ON_STAGING} '{TOTALS}'") == site.shop.ssh(
        member, f"sudo mariadb -BNe '{TOTALS}'"
    )
    site.shop.run("db", "dump", "--anonymize", str(file := site.shop.folder / "shop.sql.gz"))
    assert b"INSERT INTO `wp_wc_orders`" in (dump := gzip.decompress(file.read_bytes()))
    assert list_lines_with_markers(dump) == []


def test_it_has_the_branch_behind_a_password(site: Site) -> None:
    for path in ("/", site.picture, "/wp-includes/js/jquery/jquery.js"):
        assert site.open(is_authorized=False).visit("GET", path).status_code == 401
    page = site.open().visit("GET", "/")
    assert "first commit" in page.text
    assert "noindex" in page.headers["X-Robots-Tag"]
    assert "first commit" not in Browser(site.shop).visit("GET", "/").text
    assert site.open().visit("GET", site.picture).headers["Location"] == site.shop.layout.shop + site.picture


def test_its_uploads_leave_the_shops_alone(site: Site) -> None:
    (editor := site.open()).log_in(site.shop, "staging", site.password)
    path = urlsplit(upload(editor, "coat.png", picture(600, 400)).json()["source_url"]).path
    assert (editor.visit("GET", path).status_code, Browser(site.shop).visit("GET", path).status_code) == (200, 404)
    for one in editor.visit("GET", "/wp-json/wp/v2/media").json():
        assert editor.visit("DELETE", f"/wp-json/wp/v2/media/{one['id']}?force=1").json()["deleted"]
    assert Browser(site.shop).visit("GET", f"{site.picture}?again").status_code == 200


def test_a_purchase_works_and_its_email_is_caught(site: Site, context: BrowserContext) -> None:
    sent, session = len([*mailbox.read_emails(site.shop.layout.mail)]), BrowserSession(context, site.url)
    for by_payu in (False, True):
        assert not [fault for fault in session.place_order(by_payu).faults if NO_ORDER in fault]
    (editor := site.open()).log_in(site.shop, "staging", site.password)
    caught = partial(editor.visit, "GET", "/wp-admin/tools.php?page=thems-mailbox")
    eventually(lambda: caught().text.count("order has been received!</strong>") == 2, "no email was caught", 60)
    assert "STAGING: theme" in caught().text
    assert "staging" not in "".join(map(mailbox.format_email, [*mailbox.read_emails(site.shop.layout.mail)][sent:]))


def test_its_php_sends_no_dns_query_and_reaches_no_other_service(site: Site) -> None:
    (script := site.shop.folder / "probe.py").write_text(PROBE)
    assert site.shop.ssh(site.vms[1], "sudo python3", given=script) == "root True True True\ntrial False False False\n"


def test_a_new_commit_is_deployed_to_the_same_data(site: Site) -> None:
    shop, before = site.shop, site.shop.ssh(site.vms[0], f"{ON_STAGING} '{TOTALS}'")
    commit(shop, "theme", "no_such_function()")
    assert "no_such_function" in shop.run("staging", "up", "theme", "--yes", exit_code=6).said
    commit(shop, "theme", "'second commit'")
    shop.run("scale", "--expire", "--yes")
    shop.run("staging", "up", "theme", "--yes")
    assert "second commit" in site.open().visit("GET", "/").text
    assert shop.ssh(site.vms[0], f"{ON_STAGING} '{TOTALS}'") == before
    assert "expected a branch of" in shop.run("staging", "up", "them", exit_code=2).said


def test_up_repairs_a_site_whose_database_has_ended(site: Site) -> None:
    site.shop.ssh(site.vms[0], "sudo systemctl stop thems-lent")
    assert "To repair it: thems-jobs staging up theme" in site.shop.run("staging", "list", exit_code=5).said
    site.shop.run("staging", "up", "theme", "--yes")
    assert f"{site.url} has theme at" in site.shop.run("staging", "list").said


def test_a_new_shop_key_changes_the_password_and_then_opens_the_same_site(site: Site) -> None:
    old = site.open()
    (site.shop.layout.directory / "secrets" / "shop-key").write_text(secrets.token_hex(32))
    site.shop.run("provision", "--yes")
    assert (old.visit("GET", "/").status_code, site.open().visit("GET", "/").status_code) == (401, 200)
    site.shop.run("staging", "up", "theme", "--yes")
    site.open().log_in(site.shop, "staging", site.password)


def test_down_removes_it_and_nothing_has_rung(site: Site) -> None:
    site.shop.run("zabbix-sync")
    site.shop.run("staging", "down", "--yes")
    assert site.vms == []
    assert "No staging site is running" in site.open().visit("GET", "/").text
    assert "as declared" in site.shop.run("provision", "--dry-run").said
    site.shop.expect_no_ringing_alert(site.began, but="The shop may be hacked")  # the markers include a key
