"""Released WooCommerce versions on lab VMs. Run: make test-all SHARDS=woocommerce WOOCOMMERCE=FOLDER[:NEWER…]

Each directory has `wordpress`, `woocommerce` and `storefront`, unpacked. The shop is updated from each to the next.
"""

from itertools import pairwise
from pathlib import Path

import pytest
import yaml

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect
from tests.lab.shop import later
from tests.lab.wordpress_shop import Browser, edit, install_shop, releases, shopping
from tests.support.woocommerce import RELEASES

pytestmark = [
    pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400),
    pytest.mark.woocommerce,
]  # fmt: skip


def test_updates_an_event_and_a_rollback_succeed_while_customers_order(shop: DatabaseShop) -> None:
    install_shop(shop, "--parts", RELEASES[0])
    assert "woocommerce" in Browser(shop).visit("GET", "/").text
    site = shop.layout.site / "site.yaml"
    for older, newer in pairwise(RELEASES):
        site.write_text(site.read_text().replace(older, newer))
        with shopping(shop):
            shop.run("wordpress-update", "--yes")
        expect_tables_as_new_ones(shop, Path(newer))

    edit(shop, "1.1.0")
    with shopping(shop):
        assert "test-release" in dict(shop.run("wordpress-update", "--yes").steps), "it passes the visual comparison"

    (before,) = releases(shop)
    select_block_theme(site)
    with shopping(shop):
        run = shop.run("wordpress-update", "--accept-visual-changes", "--yes")
        assert "test-release" in dict(run.steps)
        assert "wp-site-blocks" in Browser(shop).visit("GET", "/").text
        (new,) = releases(shop)
        assert new != before
        shop.run("scale", "--tier", "web=3", "--event", "test", "--until", later(4), "--yes")
        assert releases(shop) == {new}, "the VM added for the event has another release"
        shop.run("wordpress-rollback", "--yes")
        assert releases(shop) == {before}
        assert "theme-storefront" in Browser(shop).visit("GET", "/").text
        shop.run("scale", "--end", "test", "--yes")


def select_block_theme(site: Path) -> None:
    """Switch the site manifest to a block theme that comes with WordPress."""
    folder = Path(RELEASES[-1], "wordpress/wp-content/themes/twentytwentyfour")
    manifest = yaml.safe_load(site.read_text()) | {"theme": folder.name}
    manifest["themes"][folder.name] = {"folder": str(folder)}
    site.write_text(yaml.safe_dump(manifest, sort_keys=False))


def expect_tables_as_new_ones(shop: DatabaseShop, folder: Path) -> None:
    """Assert that WooCommerce has no pending migrations and that the index added in WordPress 7.1 exists.
    WordPress marks its own migration as done even if creating that index failed."""
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        if "type_status_author" in (folder / "wordpress/wp-admin/includes/schema.php").read_text():
            cursor.execute("SHOW INDEX FROM wp_posts WHERE Key_name = 'type_status_author'")
            assert cursor.fetchall(), "the tables are as before"
        cursor.execute("SELECT option_value FROM wp_options WHERE option_name = 'woocommerce_db_version'")
        assert f"Version: {cursor.fetchone()[0]}\n" in (folder / "woocommerce/woocommerce.php").read_text()
        cursor.execute("SELECT COUNT(*) FROM wp_actionscheduler_actions WHERE hook = 'woocommerce_run_update_callback'")
        assert cursor.fetchone() == (0,)
