"""What the tamper check sees of a real WordPress, its database and its checkout page."""

from collections.abc import Iterator
from functools import partial

import pymysql
import pytest

from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.tampering import ADD_TO_CHECKOUT, CAROL, CHANGES, ORDINARY_WORK, WITHOUT_WOOCOMMERCE, build_hack
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.core.tamper.baseline import Baseline, accept, compare, format_baseline, parse_baseline
from thems_jobs.core.tamper.scripts import find_stored_scripts, list_scripts
from thems_jobs.core.tamper.settings import read_settings
from thems_jobs.jobs.tamper import find_checkout, query_tables

pytestmark = pytest.mark.timeout(600)


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with loopback_shop(tmp_path_factory.mktemp("shop")) as shop:
        shop.php(CAROL)
        yield shop


def check(shop: LoopbackShop, baseline: Baseline | None = None, release: str = "release") -> Baseline:
    login = {"host": "127.0.0.1", "user": "shop", "password": "secret", "database": "shop"}
    with pymysql.Connection(
        port=shop.database_port, use_unicode=False, conv={}, autocommit=True, **login
    ) as connection:
        database = ShopDatabase(connection)
        settings, path = read_settings(partial(query_tables, database), "wp_"), find_checkout(database, "wp_")
        stored = find_stored_scripts(partial(query_tables, database), "wp_", shop.address)
    assert settings
    html, _ = WebCheck().fetch_page("shop", "127.0.0.1", shop.port, path, shop.address, encrypted=False)
    assert not WOOCOMMERCE or "wp-block-woocommerce-checkout" in html
    before = baseline or Baseline("", "wp_", "release", settings, has_scripts=False)
    scripts = list_scripts(html, shop.address)
    return parse_baseline(format_baseline(compare(before, settings, scripts, release, 1, stored)))


def test_each_change_of_a_hacked_plugin_is_reported_once_and_ordinary_work_is_not(shop: LoopbackShop) -> None:
    baseline, count = check(shop), len(CHANGES) if WOOCOMMERCE else WITHOUT_WOOCOMMERCE
    shop.php(ORDINARY_WORK)
    baseline = check(shop, baseline)
    assert baseline.changes == ()
    shop.php(build_hack(count))
    baseline = check(shop, check(shop, baseline))
    said = [change.describe("UTC") for change in baseline.changes]
    assert ([sum(words in text for text in said) for words in CHANGES][:count], len(said)) == ([1] * count, count), said
    assert "SECRET" not in format_baseline(baseline)
    baseline = accept(baseline, [change.id for change in baseline.changes])
    shop.php(ORDINARY_WORK)
    assert check(shop, baseline).changes == ()


def test_a_script_that_enters_the_database_during_a_deployment_is_reported(shop: LoopbackShop) -> None:
    baseline = check(shop)
    shop.php(ADD_TO_CHECKOUT + "add_to_checkout('<script src=https://late.example.net/a.js></script>');")
    (change,) = check(shop, baseline, "the next release").changes
    assert "late.example.net" in change.subject


@pytest.mark.woocommerce
def test_reading_the_checkout_page_leaves_no_draft_order(shop: LoopbackShop) -> None:
    count = "echo $wpdb->get_var('SELECT MAX(ID) FROM wp_posts');"
    before = shop.php(count)
    check(shop)
    assert shop.php(count) == before
