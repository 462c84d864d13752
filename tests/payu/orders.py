"""Orders created without a checkout, and the state that a payment changes."""

from dataclasses import dataclass, replace
from typing import Any

from tests.payu.shops import Shop
from tests.support.woocommerce import WOOCOMMERCE

MAKE_IN_WOOCOMMERCE = """wp_set_current_user(0);
$order = wc_create_order(['status' => 'pending', 'created_via' => 'checkout']);
$order->add_product(wc_get_product(wc_get_product_id_by_sku('scarf')), $given['number'] ?? 1);
$order->set_currency($given['currency'] ?? 'EUR');
$order->set_props(['billing_first_name' => 'Ada', 'billing_last_name' => 'Lovelace',
    'billing_email' => 'ada@example.com', 'payment_method' => 'thems_payu', 'customer_ip_address' => '127.0.0.1']);
$order->calculate_totals();
if (isset($given['total'])) { $order->set_total($given['total']); }
$order->save();
WC()->payment_gateways()->payment_gateways()['thems_payu']->process_payment($order->get_id());
return $order->get_id();"""
MAKE_IN_SMALL_SHOP = """$token = bin2hex(random_bytes(16));
$order = Thems\\Shop\\place_order(['scarf' => 1], 'Ada Lovelace', 'ada@example.com', $token);
Thems\\Shop\\pay($order); return $order;"""
STATE_IN_WOOCOMMERCE = """$order = wc_get_order($given);
$items = $order->get_items(); $product = reset($items)->get_product();
$about = static fn($note) => str_contains($note->content, 'Stock levels');
$notes = array_filter(wc_get_order_notes(['order_id' => $given]), $about);
return [$order->get_date_paid() !== null, $product->get_stock_quantity(), count($notes), $order->get_status()];"""
STATE_IN_SMALL_SHOP = """global $wpdb;
$paid = "SELECT MAX(settled) FROM wp_thems_payu_payments WHERE status = 'COMPLETED'";
return [(bool) $wpdb->get_var("$paid AND order_id = $given"),
    (int) $wpdb->get_var("SELECT stock FROM wp_thems_products WHERE slug = 'scarf'")];"""


@dataclass(frozen=True)
class State:
    """The state of an order, the stock of its product, and the number of emails that the shop has sent."""

    is_paid: bool
    stock: int
    mails: int
    notes_about_stock: int = 0
    status: str = ""

    def paid(self) -> "State":
        """Return the expected state after exactly one payment."""
        if WOOCOMMERCE:  # reduces the stock on payment, and emails the shopper and the owner
            return State(True, self.stock - 1, self.mails + 2, self.notes_about_stock + 1, "processing")
        return replace(self, is_paid=True, mails=self.mails + 1)


def make_order(shop: Shop, payu: Any, **how: Any) -> str:
    """Create an order, start its payment and return PayU's order ID.

    With WooCommerce, `how` may set `number`, `currency` and `total`.
    """
    order_id = shop.ask(MAKE_IN_WOOCOMMERCE if WOOCOMMERCE else MAKE_IN_SMALL_SHOP, how)
    made: str = payu.newest()["orderId"]
    assert number(payu.orders[made]) == order_id
    return made


def number(order: dict[str, Any]) -> int:
    """Return the shop's order ID for a PayU order."""
    return int(order["extOrderId"].partition("-")[0])


def state(shop: Shop, order: dict[str, Any]) -> State:
    """Return the shop's state for a PayU order."""
    code = STATE_IN_WOOCOMMERCE if WOOCOMMERCE else STATE_IN_SMALL_SHOP
    is_paid, stock, *more = shop.ask(code, number(order))
    return State(is_paid, stock, shop.mails.count("\nSubject: "), *more)
