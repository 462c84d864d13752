"""`load-test` sends what Chromium sends to the released WooCommerce."""

import re
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.storefront import add_to_cart, browse, check_out, install_recorder, open_browser, take_php_requests
from tests.support.waiting import eventually
from thems_jobs.clients.locust import LoadGenerator, Scenario, Target
from thems_jobs.core.load_test import Stage
from thems_jobs.ops.shop.staging import build_bypass_pattern
from thems_jobs.resources import find_resource

pytestmark = [pytest.mark.timeout(900), pytest.mark.woocommerce]
OPEN = """
wc_set_hooked_blocks_version();  // as when a block theme is activated: its header gets the mini-cart
$settings = ['coming_soon' => 'no', 'cod_settings' => ['enabled' => 'yes'], 'default_country' => 'DE:DE-BE'];
foreach ($settings as $name => $value) update_option("woocommerce_$name", $value);
$size = new WC_Product_Attribute();
$size->set_name('Hat size');
$size->set_options(['S']);
$size->set_variation(true);
$product = new WC_Product_Variable();
$product->set_props(['name' => 'Hat', 'attributes' => [$size], 'default_attributes' => ['hat-size' => 'S']]);
$product->set_category_ids([wp_insert_term('Hats', 'product_cat')['term_id']]);
$variation = new WC_Product_Variation();
$variation->set_props(['parent_id' => $product->save(), 'attributes' => ['hat-size' => 'S']]);
$variation->set_props(['regular_price' => 9, 'virtual' => true]);
$variation->save();
"""
VISITS = """
def visit(self):
    for name in %r:
        getattr(self, name)()
    self.client.get("/?done=1", name="done")
    time.sleep(900)
Shopper.tasks, Shopper.wait = [visit], lambda self: None
time.sleep = lambda seconds, sleep=time.sleep: sleep(seconds * (seconds > 10))
"""
KINDS = {
    "cart": r"GET .*(wc/store/v1/cart$|get_refreshed_fragments)|POST .*get_refreshed_fragments",
    "address": r"POST .*wc/store/v1/(batch|cart/update-customer)|PUT .*checkout|POST .*__experimental_calc_totals",
    "order": r"POST .*wc/store/v1/checkout", "form": r"POST /product/", "page": r"GET /(?!wp-json|favicon|\?)",
}  # fmt: skip


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    """A shop without a page cache, so that Apache sees all of the browser's requests."""
    with loopback_shop(tmp_path_factory.mktemp("shop"), balancer_cache_host="") as shop:
        shop.wear("twentytwentyfive")
        shop.php(OPEN)
        install_recorder(shop.release)
        yield shop


def take_requests(shop: LoopbackShop) -> tuple[Counter[str], set[str]]:
    """Return the PHP requests by kind, and the static files, since the last call."""
    lines = [f"{one.method} {one.url}" for one in take_php_requests(shop.release)]
    kinds = (next((kind for kind, pattern in KINDS.items() if re.match(pattern, line)), "") for line in lines)
    log = shop.home / "access.log"
    files = set(re.findall(r'"GET (/wp-(?:content|includes)/\S+\.(?:css|js)\S*)', log.read_text(errors="replace")))
    log.write_text("")
    return Counter(filter(None, kinds)), files


def run_scenario(shop: LoopbackShop, folder: Path, tasks: list[str], ttl_s: int = 0) -> None:
    file, stages = folder / "locustfile.py", list[Stage]()
    file.write_text(find_resource("load-test", "locustfile.py").read_text() + VISITS % tasks)
    target = Target(shop.address, "127.0.0.1", shop.web.port, ttl_s, build_bypass_pattern())
    with closing(LoadGenerator(Scenario(file, (file,)), target)) as load:
        load.set_shoppers(1)

        def has_ended() -> bool:
            stages.append(load.fetch_stage())
            return bool(stages[-1].failed) or "/?done=1" in (shop.home / "access.log").read_text(errors="replace")

        eventually(has_ended, "the visit does not end", within_s=120)
    assert [error for stage in stages for error in stage.errors] == []


@pytest.mark.parametrize("theme", ["twentytwentyfive", "storefront"])
def test_a_buying_visit_has_the_browser_s_requests(shop: LoopbackShop, tmp_path: Path, theme: str) -> None:
    shop.wear(theme)
    take_requests(shop)
    with open_browser() as page:
        browse(page, [f"{shop.address}/product/hat/"])
        add_to_cart(page, shop.address)
        check_out(page, shop.address)
    kinds, files = take_requests(shop)
    run_scenario(shop, tmp_path, ["order"])
    our_kinds, our_files = take_requests(shop)
    assert kinds["cart"] >= 2
    assert [our_kinds[kind] for kind in ("page", "form", "order")] == [
        kinds[kind] for kind in ("page", "form", "order")
    ]
    # How often the checkout saves an address depends on how fast it is typed.
    assert abs(our_kinds["cart"] - kinds["cart"]) <= 1 <= our_kinds["address"]
    assert abs(our_kinds.total() - kinds.total()) <= 2
    # Only a browser finds the parts that a script loads.
    assert len(our_files & files) >= 0.95 * len(files)
    assert len(our_files - files) <= 0.05 * len(files)


def test_with_the_page_cache_a_second_browsing_visit_reaches_no_web_server(shop: LoopbackShop, tmp_path: Path) -> None:
    shop.wear("twentytwentyfive")
    take_requests(shop)
    run_scenario(shop, tmp_path, ["browse"] * 3, ttl_s=3600)
    assert take_requests(shop)[0] == {"page": 3, "cart": 1}  # the front page, the category and the product
