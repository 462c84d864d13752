"""Markers are planted through real checkouts and payments. None is in an anonymized dump, or on a staging database."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from tests.payu.buyers import Buyer, payu_order, product_id
from tests.payu.fake_payu import PayU
from tests.payu.shops import Shop, found
from tests.support import anonymizing
from tests.support.anonymizing import CUSTOMER, build_anonymizer, create_database, list_lines_with_markers, open_shell
from tests.support.loopback_shop import run_database
from tests.support.ports import free_port
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs.clients.mysql.shell import SqlShell

ORDERS = (
    "SELECT type, status, COUNT(*), SUM(total_amount) FROM wp_wc_orders GROUP BY 1, 2;"
    "SELECT meta_key, COUNT(*), SUM(meta_value) FROM wp_postmeta WHERE meta_key = '_order_total' GROUP BY 1;"
    "SELECT COUNT(*), SUM(meta_value) FROM wp_woocommerce_order_itemmeta WHERE meta_key = '_line_total';"
) if WOOCOMMERCE else "SELECT COUNT(*), SUM(cents) FROM wp_thems_orders;"  # fmt: skip
PAYMENTS = "SELECT status, COUNT(*), SUM(units) FROM wp_thems_payu_payments GROUP BY 1;"
BOOKS = ORDERS + PAYMENTS
SYNC = "update_option('woocommerce_custom_orders_table_data_sync_enabled', $given);"


def check_out(shop: Shop, is_classic: bool) -> str:
    """Order as the marked customer, and return the URL of PayU's page."""
    (buyer := Buyer(shop)).fill_cart()
    if not WOOCOMMERCE:
        form = {"thems": "order", "payu": "thems_payu", "name": "Zqx", "email": CUSTOMER["email"]}
        form["token"] = found(r'name="token" value="(\w+)"', buyer.get("/cart/"))
        return buyer.session.post(f"{shop.url}/", form, timeout=120, allow_redirects=False).headers["Location"]
    if is_classic:
        form = {f"billing_{key}": value for key, value in CUSTOMER.items()} | {"payment_method": "thems_payu"}
        nonce = "woocommerce-process-checkout-nonce"
        form |= {nonce: found(rf'name="{nonce}" value="(\w+)"', buyer.get("/classic/")), "order_comments": "Zqx"}
        return str(buyer.session.post(f"{shop.url}/?wc-ajax=checkout", form, timeout=120).json()["redirect"])
    store = f"{shop.url}/index.php?rest_route=/wc/store/v1"
    with requests.Session() as browser:
        browser.headers["Nonce"] = browser.get(f"{store}/cart", timeout=120).headers["Nonce"]
        browser.post(f"{store}/cart/add-item", json={"id": product_id(shop.url, "scarf"), "quantity": 1}, timeout=120)
        order = {"billing_address": CUSTOMER, "payment_method": "thems_payu", "customer_note": "Zqx"}
        return str(browser.post(f"{store}/checkout", json=order, timeout=120).json()["payment_result"]["redirect_url"])


@pytest.fixture
def live(shop: Shop, payu: PayU) -> Iterator[SqlShell]:
    """The shop's database with the markers. WooCommerce has the orders in its own tables, and as posts."""
    shop.ask(SYNC, "yes")
    for is_classic in (True, False):
        payu.pay(payu_order(check_out(shop, is_classic)))
        eventually(lambda: shop.payments()[-1]["settled"] == "1", "the payment is not settled", 60)
    shop.ask(anonymizing.PLANT + (anonymizing.PLANT_IN_WOOCOMMERCE if WOOCOMMERCE else ""))
    yield open_shell(shop.writer.path, "shop")
    shop.ask(SYNC, "no")


def dump_plainly(socket: Path) -> bytes:
    command = ["mariadb-dump", "--no-defaults", "-uroot", f"--socket={socket}", "--skip-extended-insert", "shop"]
    return subprocess.run(command, capture_output=True, check=True).stdout


def list_secrets(shop: Shop, payu: PayU) -> list[bytes]:
    """Return PayU's keys and IDs, and the administrator's password hash."""
    settings = shop.ask("return get_option('woocommerce_thems_payu_settings')['points_of_sale'];")
    keys = [pos[name] for pos in settings for name in ("second_key", "client_secret")]
    return [text.encode() for text in (*keys, payu.newest()["orderId"], shop.ask("return get_userdata(1)->user_pass;"))]


def test_no_marker_reaches_a_dump_or_its_copy(shop: Shop, payu: PayU, live: SqlShell, tmp_path: Path) -> None:
    plain, anonymizer = dump_plainly(shop.writer.path), build_anonymizer(live)
    dump = b"".join(anonymizer.stream_dump())
    assert len(list_lines_with_markers(plain)) > 8
    assert list_lines_with_markers(dump) == []
    assert {(secret in plain, secret in dump) for secret in list_secrets(shop, payu)} == {(True, False)}
    with run_database(tmp_path / "copy", free_port()):
        list((copy := create_database(tmp_path / "copy" / "socket", "shop")).stream([dump]))
        assert copy.run(BOOKS) == live.run(BOOKS)
    reported = {name for names in anonymizer.report.names.values() for name in names}
    assert {"unknown_letters", "unknown_birthday", "unknown_title", "unknown_look"} <= reported
    assert [name for name in reported if "unknown" not in name] == [], "the built-in rules must know these"


def test_a_staging_test_sees_no_secret_and_no_customer(shop: Shop, payu: PayU, live: SqlShell, tmp_path: Path) -> None:
    with run_database(tmp_path / "copy", free_port()):
        copy = create_database(socket := tmp_path / "copy" / "socket", "shop")
        list(copy.stream([dump_plainly(shop.writer.path)]))
        build_anonymizer(copy).scrub()
        assert copy.run(BOOKS) == live.run(BOOKS)
        left = dump_plainly(socket)
    assert [secret for secret in list_secrets(shop, payu) if secret in left] == []
    kept = list_lines_with_markers(left)  # what has no rule or is only left out stays, for the migrations
    assert any(b"unknown_birthday" in line for line in kept)
    assert [line for line in kept if b"unknown" not in line and b"'deliver'" not in line] == []
