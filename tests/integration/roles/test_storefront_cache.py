"""With the released WooCommerce, cached pages follow prices and stock, need no PHP, and share nothing personal."""

import json
import random
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import requests

from tests.support.look_alikes import run_plugin
from tests.support.loopback_shop import LoopbackShop, loopback_shop
from tests.support.storefront import add_to_cart, browse, check_out, install_recorder, open_browser, take_php_requests
from tests.support.waiting import eventually

pytestmark = [pytest.mark.timeout(900), pytest.mark.woocommerce]
CART = "/wp-json/wc/store/v1/cart"
MINI_CART = {"Content-Type": "application/json", "Cache-Control": "no-cache", "Referer": "http://shop.localhost/"}
ADDRESS = {"first_name": "Ada", "last_name": "L", "address_1": "Street 1", "city": "Town", "email": "ada@example.com"}
POSTCODES = {"DE": "10115", "PL": "00-001"}
OPEN = """
wc_set_hooked_blocks_version();  // as when a block theme is activated: its header gets the mini-cart
$settings = [
    'coming_soon' => 'no', 'cod_settings' => ['enabled' => 'yes'], 'default_country' => 'DE:DE-BE',
    'calc_taxes' => 'yes', 'default_customer_address' => 'base', 'tax_display_shop' => 'incl',
    'tax_based_on' => 'billing',
];
foreach ($settings as $name => $value) update_option("woocommerce_$name", $value);
foreach (['DE' => 20, 'PL' => 50] as $country => $rate) {
    WC_Tax::_insert_tax_rate(['tax_rate_country' => $country, 'tax_rate' => $rate, 'tax_rate_name' => 'VAT']);
}
$ids = [];
$stock = ['regular_price' => 100, 'manage_stock' => true, 'stock_quantity' => 500, 'virtual' => true];
foreach (['hat' => 'Hats', 'cap' => 'Hats', 'bag' => 'Bags', 'coat' => 'Coats'] as $name => $category) {
    $term = (term_exists($category, 'product_cat') ?: wp_insert_term($category, 'product_cat'))['term_id'];
    $product = $name === 'coat' ? new WC_Product_Variable() : new WC_Product_Simple();
    $product->set_props(['name' => $name, 'category_ids' => [$term]] + ($name === 'coat' ? [] : $stock));
    $ids[$name] = $product->save();
}
$size = new WC_Product_Attribute();
$size->set_name('Size');
$size->set_options(['S']);
$size->set_variation(true);
$product->set_attributes([$size]);
$product->save();
$variation = new WC_Product_Variation();
$variation->set_props(['parent_id' => $ids['coat'], 'attributes' => ['size' => 'S']] + $stock);
$ids['small'] = $variation->save();
$ids['key'] = WP_Application_Passwords::create_new_application_password(1, ['name' => 'erp'])[0];
echo json_encode($ids);
"""
PAGES = ["/shop/", "/product-category/hats/", "/product-category/bags/", "/product-category/coats/", "/product/hat/",
         "/product/cap/", "/product/bag/", "/product/coat/"]  # fmt: skip


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with loopback_shop(tmp_path_factory.mktemp("shop"), balancer_rate_limits={}) as shop:
        shop.wear("twentytwentyfive")
        install_recorder(shop.release)
        with run_plugin(shop, "keys", "add_filter('wp_is_application_passwords_available', '__return_true');"):
            yield shop


@pytest.fixture(scope="module")
def ids(shop: LoopbackShop) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(shop.php(OPEN))
    return found


@dataclass
class Guest:
    """A browser's cookies and requests."""

    shop: LoopbackShop

    def __post_init__(self) -> None:
        self.cookies = dict[str, str]()

    def ask(self, path: str, method: str = "GET", **more: Any) -> requests.Response:
        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        response = self.shop.ask(path, method, headers={"Cookie": cookie, **more.pop("headers", {})}, **more)
        for header in response.raw.headers.getlist("Set-Cookie"):
            name, _, value = header.partition(";")[0].partition("=")
            self.cookies[name] = value
            if "Max-Age=0" in header:
                del self.cookies[name]
        return response

    def post(self, route: str, **body: Any) -> Any:
        nonce = self.ask(CART, headers=MINI_CART).headers["Nonce"]
        response = self.ask(f"/wp-json/wc/store/v1/{route}", "POST", json=body, headers={"Nonce": nonce})
        assert response.ok, response.text
        return response.json()

    def order(self, item: int, country: str = "DE") -> None:
        self.post("cart/add-item", id=item, quantity=1)
        address = ADDRESS | {"country": country, "postcode": POSTCODES[country]}
        done = self.post("checkout", billing_address=address, payment_method="cod")
        self.ask(done["payment_result"]["redirect_url"].removeprefix(self.shop.address))


def summarize(response: requests.Response) -> list[str]:
    """Return the prices and the stock that a page shows."""
    main = response.text.partition("<main")[2].partition("</main>")[0]
    return sorted({*re.findall(r"[\d.]+(?=</bdi>)|\d+ in stock|Out of stock|Read more|/product/\w+/", main)})


def await_agreement(shop: LoopbackShop) -> None:
    """Wait until all pages are cached, and show what PHP would show now."""
    fresh = {path: summarize(shop.ask(path, headers={"Cookie": "wordpress_bypass=1"})) for path in PAGES}
    assert all(fresh.values())

    def agrees() -> bool:
        responses = {path: shop.ask(path) for path in PAGES}
        for path, response in responses.items():
            assert summarize(response) == fresh[path], path
        return {one.headers["X-Cache-Status"] for one in responses.values()} == {"HIT"}

    eventually(agrees, "a cached page differs from the uncached one", within_s=15)


def test_prices_and_stock_are_purged_after_each_kind_of_change(shop: LoopbackShop, ids: dict[str, Any]) -> None:
    def save(name: str, props: str) -> str:
        return f"$product = wc_get_product({ids[name]}); $product->set_props({props}); $product->save();"

    def restock(quantity: int, *names: str) -> str:
        return shop.php("".join(f"wc_update_product_stock({ids[name]}, {quantity});" for name in names))

    sale = save("bag", "['sale_price' => 50, 'date_on_sale_from' => time() + 3]") + "sleep(4);"
    put = {"method": "PUT", "auth": ("admin", ids["key"]), "json": {"regular_price": "70"}}
    changes = {
        "the command line": lambda: shop.php(save("hat", "['regular_price' => 80]")),
        "REST": lambda: shop.ask(f"/wp-json/wc/v3/products/{ids['cap']}", **put).raise_for_status(),  # type: ignore[arg-type]
        "a variation": lambda: shop.php(save("small", "['regular_price' => 60]")),
        "a scheduled sale": lambda: shop.php(f"{sale} do_action('woocommerce_scheduled_sales');"),
        "an order": lambda: Guest(shop).order(ids["hat"]),
        "the last item": lambda: (restock(1, "cap"), Guest(shop).order(ids["cap"])),
        "hiding it": lambda: shop.php("update_option('woocommerce_hide_out_of_stock_items', 'yes');"),
        # The hat's page would recommend the cap again only once it has a reason of its own to be rendered.
        "restocking": lambda: restock(90, "cap", "hat"),
        "a tax rate": lambda: shop.php("WC_Tax::_update_tax_rate(1, ['tax_rate' => 10]);"),
    }  # fmt: skip
    await_agreement(shop)
    for name, change in changes.items():
        before = [summarize(shop.ask(path)) for path in PAGES]
        change()
        await_agreement(shop)
        assert [summarize(shop.ask(path)) for path in PAGES] != before, f"{name} changed no page"


@pytest.mark.parametrize(("item", "name"), [("bag", "bag"), ("small", "coat")])
def test_an_order_purges_only_pages_with_the_product(
    shop: LoopbackShop, ids: dict[str, Any], item: str, name: str
) -> None:
    """Lists have each product's stock quantity in their scripts' state."""
    page = f"/product/{name}/"
    await_agreement(shop)
    Guest(shop).order(ids[item])
    take_php_requests(shop.release)
    eventually(lambda: shop.ask(page).headers["X-Cache-Status"] == "MISS", "the stock is not purged", within_s=10)
    await_agreement(shop)
    rendered = [one.url for one in take_php_requests(shop.release)]
    purged = {path for path in PAGES if rendered.count(path) > 1}  # once each is the uncached comparison
    assert purged == {page, "/shop/", f"/product-category/{name}s/"}


@pytest.mark.usefixtures("ids")
@pytest.mark.parametrize("theme", ["twentytwentyfive", "storefront"])
def test_browsing_needs_no_php_before_or_after_an_order(shop: LoopbackShop, theme: str) -> None:
    urls = [shop.address + path for path in ("/favicon.ico", "/shop/", "/product-category/hats/", "/product/hat/")]
    shop.wear(theme)
    try:
        for _ in range(2):  # the first requests with a theme change its options
            shop.php("do_action('thems_purge_page_cache');")
            with open_browser() as page:
                browse(page, urls * 2)
        rendered = [one.url for one in take_php_requests(shop.release)]
        assert [url for url in rendered if url.endswith((CART, "get_refreshed_fragments"))], "there is no mini-cart"
        with open_browser() as page:
            browse(page, urls)
            assert take_php_requests(shop.release) == []
            add_to_cart(page, shop.address)
            check_out(page, shop.address)
            browse(page, urls)
            take_php_requests(shop.release)
            browse(page, urls)
            assert take_php_requests(shop.release) == []
            add_to_cart(page, shop.address)
            page.goto(f"{shop.address}/checkout/", wait_until="networkidle")
            email = page.locator('input[autocomplete~="email"]').input_value()
            assert email == "ada@example.com", "the session is lost"
    finally:
        shop.wear("twentytwentyfive")
        shop.php("do_action('thems_purge_page_cache');")


@pytest.mark.usefixtures("ids")
def test_api_clients_get_cart_tokens_of_their_own_and_the_mini_cart_gets_none(shop: LoopbackShop) -> None:
    shared = eventually(
        lambda: (one := shop.ask(CART, headers=MINI_CART)).headers.get("X-Cache-Status") == "HIT" and one, "no hit", 10
    )
    assert not {"Cart-Token", "Set-Cookie"} & {*map(str.title, shared.headers)}
    others = [
        {},
        {"Content-Type": "application/json"},
        MINI_CART | {"Origin": shop.address},
        MINI_CART | {"Nonce": "x"},
    ]
    tokens = [shop.ask(CART, headers=headers).headers["Cart-Token"] for headers in others * 2]
    assert len({*tokens}) == len(tokens)
    assert shop.ask(CART, headers=MINI_CART | {"Cart-Token": tokens[0]}).headers["Cart-Token"]


def test_a_guest_who_has_ordered_can_log_in_on_a_cached_page(shop: LoopbackShop, ids: dict[str, Any]) -> None:
    """WooCommerce binds the form's nonce to the session."""
    form = "add_action('wp_footer', fn() => wp_nonce_field('woocommerce-login', 'woocommerce-login-nonce'));"
    (guest := Guest(shop)).order(ids["hat"])
    with run_plugin(shop, "form", form):
        page = [guest.ask("/shop/page/1/"), guest.ask("/product-category/uncategorized/")][-1]
    assert "X-Cache-Status" in page.headers
    nonce = re.findall(r'name="woocommerce-login-nonce" value="(\w+)"', page.text)[0]
    login = {"username": "admin", "password": "a-long-one", "login": "1", "woocommerce-login-nonce": nonce}
    guest.ask("/my-account/", "POST", data=login)
    assert any(name.startswith("wordpress_logged_in") for name in guest.cookies)


def test_every_guest_sees_what_php_would_show_them(shop: LoopbackShop, ids: dict[str, Any]) -> None:
    """Three guests shop at random. After each step, compare a page and the mini-cart with the uncached answers."""
    shop.php(f"foreach ([{ids['hat']}, {ids['bag']}] as $id) update_post_meta($id, '_manage_stock', 'no');")
    await_agreement(shop)
    guests, chance, hits, prices = [Guest(shop) for _ in range(3)], random.Random(71), 0, set[str]()

    def move(guest: Guest, country: str) -> None:
        guest.post("cart/update-customer", billing_address={"country": country, "postcode": POSTCODES[country]})

    def empty(guest: Guest) -> None:
        for item in guest.ask(CART).json()["items"]:
            guest.post("cart/remove-item", key=item["key"])

    steps = [
        lambda guest: guest.post("cart/add-item", id=ids["bag"], quantity=1), empty, empty,
        lambda guest: move(guest, chance.choice([*POSTCODES])),
        lambda guest: guest.order(ids["hat"], chance.choice([*POSTCODES])), lambda guest: guest.cookies.clear(),
    ]  # fmt: skip
    for _ in range(60):
        chance.choice(steps)(guest := chance.choice(guests))
        path = chance.choice(["/product/hat/", "/product/bag/", "/product-category/bags/"])
        cookie = "; ".join(f"{name}={value}" for name, value in (guest.cookies | {"wordpress_bypass": "1"}).items())
        page, cart = guest.ask(path), guest.ask(CART, headers=MINI_CART)
        assert summarize(page) == summarize(shop.ask(path, headers={"Cookie": cookie}))
        own = shop.ask(CART, headers={"Cookie": cookie}).json()
        assert (cart.json()["items"], cart.json()["totals"]) == (own["items"], own["totals"])
        if "X-Cache-Status" in cart.headers:
            assert "ada@example.com" not in cart.text + page.text
        hits += "X-Cache-Status" in page.headers and any("session" in name for name in guest.cookies)
        prices |= {str(summarize(page))} if path == "/product/bag/" else set()
    assert hits >= 3, "too few guests with an idle session got a cached page"
    assert len(prices) == len(POSTCODES)
