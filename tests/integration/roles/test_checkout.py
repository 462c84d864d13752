"""With the released WooCommerce, a cart that is sent twice makes one order, and no checkout waits for email."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from hashlib import md5

import pytest
import requests

from tests.support.balancer_lab import role_defaults
from tests.support.look_alikes import run_plugin
from tests.support.loopback_buyers import ADA, OPEN, Buyer, run_galera_shop, run_web_servers
from tests.support.loopback_shop import LoopbackShop
from tests.support.waiting import eventually

pytestmark = [pytest.mark.timeout(900), pytest.mark.woocommerce]

# Three gateways that leave the cart filled. A card is charged at once. The others lead to a bank's page, with the order
# pending or on hold. Each email waits until the file `hold` is gone, and adds its recipient to the file `mails`.
# Some plugins exit at shutdown. WooCommerce 11.3 then keeps its own lock on a pending order, so the bank's is spared.
PLUGIN = """
add_filter('woocommerce_payment_gateways', fn($all) => [...$all, ...array_map(fn($id) =>
    new class ($id) extends WC_Payment_Gateway {
        function __construct($id) { [$this->id, $this->enabled] = [$id, 'yes']; }
        function process_payment($order_id) {
            $order = wc_get_order($order_id);
            $this->id === 'card' && $order->payment_complete();
            $this->id === 'transfer' && $order->update_status('on-hold');
            $url = $this->id === 'card' ? $this->get_return_url($order) : 'https://bank.example/';
            return ['result' => 'success', 'redirect' => $url];
        }
    }, ['card', 'bank', 'transfer'])]);
add_filter('woocommerce_checkout_registration_required', fn($is) => $is || isset($_COOKIE['register']));
add_filter('woocommerce_checkout_registration_enabled', fn($is) => $is || isset($_COOKIE['register']));
add_action('shutdown', fn() => WC()->session?->get('chosen_payment_method') === 'bank' || exit, 100);
add_filter('pre_wp_mail', function ($_, $mail) {
    for (; is_file(ABSPATH . '../hold'); clearstatcache()) usleep(100000);
    return (bool) file_put_contents(ABSPATH . '../mails', "{$mail['to']}\\n", FILE_APPEND);
}, 10, 2);
"""
BOTH = pytest.mark.parametrize("classic", [False, True], ids=["block", "classic"])


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LoopbackShop]:
    with run_galera_shop(tmp_path_factory) as shop, run_plugin(shop, "gateways", PLUGIN):
        yield shop


@pytest.fixture(scope="module")
def machines(shop: LoopbackShop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    with run_web_servers(shop, tmp_path_factory) as urls:
        yield urls


@pytest.fixture(scope="module")
def product(shop: LoopbackShop) -> int:
    return int(shop.php(f"{OPEN} wc_update_product_stock($product, 1000);"))


def count_orders(shop: LoopbackShop) -> int:
    return int(shop.php("echo count(wc_get_orders(['limit' => -1, 'return' => 'ids']));"))


def read_outcome(response: requests.Response) -> tuple[int, str]:
    """Return the order's ID, and where the browser goes next."""
    result = response.json()
    assert "order_id" in result, result
    return result["order_id"], result.get("redirect") or result["payment_result"]["redirect_url"]


@BOTH
@pytest.mark.parametrize("payment", ["cod", "card", "bank", "transfer"])
def test_a_cart_sent_twice_at_once_makes_one_order(
    shop: LoopbackShop, machines: list[str], product: int, classic: bool, payment: str
) -> None:
    before, buyer = count_orders(shop), Buyer(shop, machines[0], product, classic)
    with ThreadPoolExecutor() as threads:
        first, second = threads.map(lambda url: read_outcome(buyer.check_out(url, payment)), machines)
    assert first == second
    assert read_outcome(buyer.check_out(payment=payment)) == first, "a repeat after a lost response"
    assert count_orders(shop) == before + 1


def test_a_cart_token_sent_twice_at_once_makes_one_order(shop: LoopbackShop, machines: list[str], product: int) -> None:
    buyer = Buyer(shop, machines[0], product, classic=False)
    buyer.browser.cookies.clear()
    buyer.browser.headers["Cart-Token"] = buyer.token
    with ThreadPoolExecutor() as threads:
        first, second = map(read_outcome, threads.map(buyer.check_out, machines))
    assert first == second


@BOTH
def test_the_same_cart_can_be_ordered_again(
    shop: LoopbackShop, machines: list[str], product: int, classic: bool
) -> None:
    buyer = Buyer(shop, machines[0], product, classic)
    first = read_outcome(buyer.check_out())
    buyer.fill_cart()
    assert read_outcome(buyer.check_out()) != first


@BOTH
def test_a_forged_session_gets_no_confirmation(
    shop: LoopbackShop, machines: list[str], product: int, classic: bool
) -> None:
    buyer = Buyer(shop, machines[0], product, classic)
    read_outcome(buyer.check_out())
    for cookie in buyer.browser.cookies:
        cookie.value = f"{cookie.value}0"
    assert "order_id" not in buyer.check_out().json()


@BOTH
def test_a_repeat_finds_the_order_of_a_new_account(
    shop: LoopbackShop, machines: list[str], product: int, classic: bool
) -> None:
    buyer = Buyer(shop, machines[0], product, classic)
    buyer.address = {**ADA, "email": f"ada-{classic}@example.com"}
    buyer.browser.cookies.set("register", "1")
    as_guest = buyer.browser.cookies.copy()
    first = read_outcome(buyer.check_out())
    assert shop.php(f"echo wc_get_order({first[0]})->get_customer_id();") != "0"
    buyer.browser.cookies = as_guest
    assert read_outcome(buyer.check_out()) == first


def test_a_lock_holds_until_its_request_must_have_ended(shop: LoopbackShop, machines: list[str], product: int) -> None:
    """A lock that expired sooner let a slow gateway charge twice."""
    buyer = Buyer(shop, machines[0], product, classic=False)
    (session,) = (value for name, value in buyer.browser.cookies.items() if "_session_" in name)
    name = f"thems_checkout_{md5(session.partition('%7C')[0].encode(), usedforsecurity=False).hexdigest()}"
    shop.php(f"update_option('{name}', time(), false);")
    assert buyer.check_out().status_code == 409
    shop.php(f"update_option('{name}', time() - {role_defaults('web')['web_page_limit_s'] + 10}, false);")
    read_outcome(buyer.check_out())
    assert shop.php(f"echo get_option('{name}');") == ""


@BOTH
def test_emails_are_sent_once_and_after_the_response(
    shop: LoopbackShop, machines: list[str], product: int, classic: bool
) -> None:
    buyer, hold, mails = Buyer(shop, machines[0], product, classic), shop.home / "hold", shop.home / "mails"
    mails.write_text("")
    hold.touch()
    try:
        assert read_outcome(buyer.check_out()) == read_outcome(buyer.check_out())
        assert not mails.read_text()
    finally:
        hold.unlink()
    expected = [ADA["email"], "admin@shop.example"]
    eventually(lambda: sorted(mails.read_text().split()) == expected, "the emails are not sent", within_s=60)
