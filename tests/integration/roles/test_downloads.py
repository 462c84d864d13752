"""Paid downloads from object storage and with the released WooCommerce. test_loopback_shop.py has the basic cases."""

import json
import os
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.look_alikes import DOWNLOADS, run_plugin
from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.ports import free_port
from tests.support.s3_server import HEALTH_PATH
from tests.support.uploads_machines import machine_with_uploads, place, store_of_uploads
from tests.support.woocommerce import WOOCOMMERCE

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.timeout(900),
    pytest.mark.skipif(os.geteuid() != 0 or not Path("/dev/fuse").exists(), reason="needs root and /dev/fuse"),
]
BOOK, KEY = os.urandom(30 << 20), "woocommerce_uploads/Größe-1+1.zip"
BUY = """
$product = new WC_Product_Simple();
$product->set_props(['name' => 'Book', 'regular_price' => 1, 'downloadable' => true, 'download_limit' => 20]);
update_option('wc_downloads_approved_directories_mode', 'disabled');
$product->set_downloads([['name' => 'Book', 'file' => wp_get_upload_dir()['baseurl'] . '/%s']]);
$product->save();
$order = wc_create_order();
$order->add_product($product);
$order->set_billing_email('anna@example.com');
$order->save();
$order->update_status('completed');
echo wp_make_link_relative(current(wc_get_order($order->get_id())->get_downloadable_items())['download_url']);
"""
COUNTS = """
global $wpdb;
$counted = $wpdb->get_var("SELECT SUM(download_count) FROM wp_woocommerce_downloadable_product_permissions");
echo json_encode([(int) $counted, as_has_scheduled_action('track_partial_download')]);
"""


@pytest.fixture(scope="module")
def bought(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[LoopbackShop, str]]:
    """A shop with uploads in object storage, and the URL of a paid download."""
    home, port = tmp_path_factory.mktemp("downloads"), free_port()
    with ExitStack() as running:
        store = running.enter_context(store_of_uploads(home / "s3"))
        machine = running.enter_context(machine_with_uploads(home / "web", f"http://{store}"))
        (machine.folder / "woocommerce_uploads").mkdir(exist_ok=True)
        (machine.folder / KEY).write_bytes(BOOK)
        proxy = {"balancer_uploads_port": port, "balancer_uploads_for": ["127.0.0.1"], "balancer_store_nodes": [store]}
        shop = running.enter_context(loopback_shop(home, None, balancer_store_health_path=HEALTH_PATH, **proxy))
        shop.configure(uploads={**place(f"http://127.0.0.1:{port}"), "folder": str(machine.folder)})
        running.enter_context(run_plugin(shop, "downloads", "" if WOOCOMMERCE else DOWNLOADS))
        yield shop, shop.php(BUY % KEY) if WOOCOMMERCE else f"/?download_file={KEY.replace('+', '%2B')}"


def test_a_resumed_download_is_complete_and_counts_once(bought: tuple[LoopbackShop, str]) -> None:
    shop, url = bought
    before = json.loads(shop.php(COUNTS))[0] if WOOCOMMERCE else 0
    with shop.ask(url, stream=True) as first:
        start = first.raw.read(5_000_000)
    rest = shop.ask(url, headers={"Range": "bytes=5000000-", "If-Range": first.headers["ETag"]})
    assert (rest.status_code, start + rest.content == BOOK) == (206, True)
    assert not [name for name in rest.headers if name.lower().startswith(("x-amz", "x-download"))]
    if WOOCOMMERCE:
        assert json.loads(shop.php(COUNTS)) == [before + 1, False]
    assert shop.ask(url, headers={"Range": "bytes=5000000-", "If-Range": '"another"'}).content == BOOK
    assert shop.ask(url, headers={"Range": f"bytes={len(BOOK)}-"}).status_code == 416


def test_stalled_downloads_hold_no_web_server(bought: tuple[LoopbackShop, str]) -> None:
    """There are more of them than PHP workers."""
    shop, url = bought
    with ExitStack() as stalled:
        downloads = [stalled.enter_context(shop.ask(url, stream=True)) for _ in range(10)]
        assert shop.balancer.show()["servers"]["shop-web-1"]["connections"] == 0
        assert shop.ask("/wp-login.php").status_code == 200
        assert downloads[0].content == BOOK
