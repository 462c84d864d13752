"""The released WooCommerce as an old shop in the lab's network, its buyers, and a platform to import it into."""

import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import requests
import yaml

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect
from tests.lab.real_lab import relaying, run_lab
from tests.lab.wordpress_shop import picture
from tests.support.lab_api import make_certificates
from tests.support.old_site import ODD_TABLES, PREFIX, OldSite, build_ssh_command, run_old_site
from tests.support.ports import free_port
from tests.support.waiting import eventually
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs import resources
from thems_jobs.lab.shoppers import STORE, TEST_CUSTOMER
from thems_jobs.netns import use_network

PICTURE, DOWNLOAD = "/wp-content/uploads/2019/05/hat.png", "/wp-content/uploads/woocommerce_uploads/pattern.pdf"
# Each is a request of its own. The first installs WordPress.
SETUP = (
    """wp_install('Maison Ancienne', 'owner', 'owner@example.com', true, '', 'a-long-one'); switch_theme('storefront');
    update_option('siteurl', $url); update_option('home', $url);
    update_option('permalink_structure', '/%postname%/');""",
    "activate_plugin('woocommerce/woocommerce.php');",
    rf"""activate_plugin('thems-shop/thems-shop.php'); flush_rewrite_rules(false);
    wc_get_container()->get(Automattic\WooCommerce\Internal\DataStores\Orders\DataSynchronizer::class)
        ->create_database_tables();
    update_option('woocommerce_custom_orders_table_enabled', $hpos);
    update_option('banner', ['picture' => "$url{PICTURE}", 'json' => json_encode(["$url/shop/"])]);""",
)


def run_php(site: OldSite, code: str, is_installing: bool = False) -> str:
    """Run code in the old shop's WordPress, and return what it prints."""
    begin = f"<?php $_SERVER['HTTP_HOST'] = '{site.url[7:]}'; {'define(WP_INSTALLING::class, true);' * is_installing}"
    begin += f" require '{site.root}/wp-load.php'; require_once ABSPATH . 'wp-admin/includes/upgrade.php';"
    done = subprocess.run(["php"], input=begin + code, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@contextmanager
def run_old_woocommerce(home: Path, netns: Path, flavour: str, has_hpos: bool) -> Iterator[OldSite]:
    """Yield a shop with products, uploads and awkward tables. It listens on the loopback interface of `netns`."""
    with run_old_site(home, f"http://127.0.0.1:{free_port()}", flavour) as site, pytest.MonkeyPatch.context() as patch:
        patch.setenv("THEMS_IMPORT_SSH", build_ssh_command(home))
        content = site.root / "wp-content"
        shutil.copytree(Path(WOOCOMMERCE, "wordpress"), site.root, dirs_exist_ok=True)
        shutil.copytree(Path(WOOCOMMERCE, "woocommerce"), content / "plugins/woocommerce")
        shutil.copytree(Path(WOOCOMMERCE, "storefront"), content / "themes/storefront")
        shutil.copytree(resources.find_resource("wordpress", "plugins", "thems-shop"), content / "plugins/thems-shop")
        for number, code in enumerate(SETUP):
            run_php(site, f"$url = '{site.url}'; $hpos = '{'yes' if has_hpos else 'no'}'; {code}", number == 0)
        site.run_sql(ODD_TABLES.format(prefix=PREFIX, url=site.url))
        site.write({PICTURE[1:]: "", DOWNLOAD[1:]: "for buyers only"})
        (site.root / PICTURE[1:]).write_bytes(picture(60, 40))
        command = ["nsenter", f"--net={netns}", "php", "-dopcache.enable_cli=1", "-S", site.url[7:], "-t", site.root]
        environment = os.environ | {"PHP_CLI_SERVER_WORKERS": "3"}
        with subprocess.Popen(command, env=environment, stderr=subprocess.DEVNULL, start_new_session=True) as server:
            try:
                with use_network(netns):
                    eventually(lambda: bool(place_order(site.url)), "the old shop takes no order", 90)
                yield site
            finally:
                os.killpg(server.pid, signal.SIGKILL)


@contextmanager
def serving_https(site: OldSite, netns: Path, url: str) -> Iterator[tuple[str, ...]]:
    """Move the shop to `url`, behind a TLS proxy. Yield a wrapper command in which its name resolves to it."""
    folder, config = make_certificates(site.root.parent), site.root / "wp-config.php"
    config.write_text(config.read_text().replace("<?php", "<?php $_SERVER['HTTPS'] = 'on';"))
    site.run_sql(f"UPDATE {PREFIX}options SET option_value = '{url}' WHERE option_name IN ('home', 'siteurl')")
    listen = f"OPENSSL-LISTEN:{urlsplit(url).port},bind=127.0.0.1,verify=0,cert={folder}/api.pem,key={folder}/api.key"
    (folder / "hosts").write_text(f"127.0.0.1 localhost {urlsplit(url).hostname}\n")
    with relaying(netns, listen, urlsplit(site.url).netloc):
        yield "unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', f"{folder}/hosts"


def place_order(url: str, browser: requests.Session | None = None) -> int:
    """Order through the Store API. Return the order's ID, or 0 if it was not acknowledged."""
    paid: dict[str, Any] = {
        "billing_address": TEST_CUSTOMER,
        "shipping_address": TEST_CUSTOMER,
        "payment_method": "cod",
    }
    with browser or requests.Session() as session, suppress(requests.RequestException, LookupError):
        product = session.get(f"{url}{STORE}/products", timeout=60).json()[0]["id"]
        cart = session.get(f"{url}{STORE}/cart", timeout=60).headers
        session.headers.update({"Nonce": cart["Nonce"], "Cart-Token": cart["Cart-Token"]})
        session.post(f"{url}{STORE}/cart/add-item", json={"id": product, "quantity": 1}, timeout=60)
        return int(session.post(f"{url}{STORE}/checkout", json=paid, timeout=60).json()["order_id"])
    return 0


@contextmanager
def buying(site: OldSite, netns: Path, acknowledged: list[int]) -> Iterator[None]:
    """Have two buyers order from the old shop during the block, each about every other second."""
    done = threading.Event()

    def buy() -> None:
        with use_network(netns):
            while not done.wait(1):
                acknowledged.extend(filter(None, [place_order(site.url)]))

    with ThreadPoolExecutor(2) as pool:
        buyers = [pool.submit(buy) for _ in range(2)]
        try:
            yield
        finally:
            done.set()
    for one in buyers:
        one.result()


class NewShop(DatabaseShop):
    """The platform that an old shop moves to."""

    def convert(self, output: Path, *sources: str) -> None:
        """Convert the old shop, and name its manifest in the platform file."""
        self.run("import", "convert", *sources, "--output", str(output))
        self.use_manifest(output)

    def install_empty_shop(self) -> None:
        """Deploy the lab's small shop, as `up` does."""
        assert run_lab("site", "--dir", self.layout.directory).returncode == 0
        self.use_manifest(self.layout.site)
        self.run("wordpress-update", "--yes")

    def use_manifest(self, folder: Path) -> None:
        """Name the site manifest in `folder` in the platform file."""
        document = yaml.safe_load(self.layout.platform.read_text())
        document["shop"]["manifest"] = str(folder / "site.yaml")
        self.layout.platform.write_text(yaml.safe_dump(document))

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Return a query's rows."""
        with connect(self.layout) as connection, connection.cursor() as cursor:
            cursor.execute(sql)
            return list(cursor.fetchall())

    def drop_tables(self) -> None:
        """Empty the database."""
        for name, kind in self.query("SHOW FULL TABLES"):
            self.query(f"DROP {kind.split()[-1]} `{name}`")
