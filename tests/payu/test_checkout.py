"""What buyers get in WooCommerce: the choice of methods, their data and language, their stock and their cart."""

import re
from typing import Any

import pytest

from tests.payu.buyers import ADDRESS, Buyer, payu_order
from tests.payu.fake_payu import PayU
from tests.payu.orders import make_order, number
from tests.payu.shops import Shop

pytestmark = pytest.mark.woocommerce
ALL = ["blik", "card", "transfer", "apple_pay", "google_pay", "installments", "pay_later"]
SHIPPING = """$zone = new WC_Shipping_Zone(0);
foreach ($zone->get_shipping_methods() as $id => $_) { $zone->delete_shipping_method($id); }
return $given ? [$zone->add_shipping_method('free_shipping'), $zone->add_shipping_method('local_pickup')] : [];"""
RESERVED = """return (int) $GLOBALS['wpdb']->get_var(
    "SELECT TIMESTAMPDIFF(HOUR, NOW(), expires) FROM wp_wc_reserved_stock WHERE order_id = $given");"""


def call(buyer: Buyer, route: str, body: dict[str, Any] | None = None) -> Any:
    """Call the Store API, as the checkout block does."""
    url = f"{buyer.shop.url}/index.php?rest_route=/wc/store/v1/"
    cart = buyer.session.get(f"{url}cart", timeout=120)
    nonce = {"Nonce": cart.headers["Nonce"]}
    return (cart if body is None else buyer.session.post(url + route, json=body, headers=nonce, timeout=120)).json()


def list_choices(buyer: Buyer) -> list[str]:
    """Return the kinds that are offered, after checking that both checkouts agree."""
    classic = re.findall(r'name="payment_method" value="thems_payu_(\w+)"', buyer.get("/classic/"))
    assert classic == [name[11:] for name in call(buyer, "cart")["payment_methods"] if name.startswith("thems_payu_")]
    return classic


def order_in_block(buyer: Buyer, method: str = "thems_payu", data: Any = None, **address: str) -> Any:
    billing = {name.removeprefix("billing_"): value for name, value in ADDRESS.items()} | address
    sent = [{"key": key, "value": value} for key, value in (data or {}).items()]
    return call(buyer, "checkout", {"billing_address": billing, "payment_method": method, "payment_data": sent})


@pytest.mark.usefixtures("in_zloty")
def test_methods_follow_the_amount_and_the_settings_without_calling_payu(shop: Shop, payu: PayU, buyer: Buyer) -> None:
    buyer.fill_cart("scarf")
    assert list_choices(buyer) == [kind for kind in ALL if kind != "installments"]
    buyer.fill_cart("bag")
    assert list_choices(buyer) == ALL
    assert payu.asked == []
    free, pickup = shop.ask_quickly(SHIPPING, True)
    limit = "update_option('woocommerce_thems_payu_blik_settings', $given);"
    shop.ask_quickly(limit, {"enabled": "yes", "shipping_methods": [f"local_pickup:{pickup}"]})
    before_totals = """WC()->cart->add_to_cart(wc_get_product_id_by_sku('hat')); $items = WC()->cart->get_cart();
        WC()->cart = new WC_Cart(); WC()->cart->set_cart_contents($items);"""
    assert shop.ask_quickly(f"{before_totals} return (new Thems\\PayU\\Method_Gateway('blik'))->is_available();")
    for rate, is_offered in ((f"free_shipping:{free}", False), (f"local_pickup:{pickup}", True)):
        call(buyer, "cart/update-customer", {"shipping_address": {"country": "DE"}})
        call(buyer, "cart/select-shipping-rate", {"rate_id": rate})
        assert ("blik" in list_choices(buyer)) is is_offered
    shop.ask_quickly(SHIPPING, False)
    shop.ask_quickly(limit, {"enabled": "no"})
    payu.points_of_sale["300749"].disabled = {"c"}
    shop.configure()
    assert list_choices(buyer) == ALL[2:]
    payu.points_of_sale["300749"].disabled = set()
    shop.ask_quickly("delete_option('woocommerce_thems_payu_blik_settings');")
    shop.configure(enabled="no")
    assert list_choices(buyer) == []
    shop.configure(enabled="yes")


@pytest.mark.usefixtures("in_zloty")
def test_the_chosen_bank_reaches_payu(payu: PayU, buyer: Buyer) -> None:
    buyer.fill_cart()
    assert "choose your bank" in buyer.checkout("thems_payu_transfer")["messages"]
    for kind, chosen in (("transfer", "blik"), ("pay_later", "dpkl")):  # another kind; below its minimum
        assert "choose" in order_in_block(buyer, f"thems_payu_{kind}", {f"thems_payu_{kind}_method": chosen})["message"]
    order_in_block(buyer, "thems_payu_transfer", {"thems_payu_transfer_method": "m"})
    assert payu.newest()["payMethods"] == {"payMethod": {"type": "PBL", "value": "m"}}


BUYERS = [
    ("PL", "00-950", "601 234 567", "+48 601234567"), ("RO", "010011", "0721 234 567", "+40 721234567"),
    ("HU", "1051", "06 20 123 4567", "+36 201234567"), ("PL", "00-950", "0049 (0)30 1234567", "+49 301234567"),
]  # fmt: skip


@pytest.mark.parametrize(("country", "postcode", "typed", "phone"), BUYERS)
def test_payu_gets_the_buyers_data_in_its_formats(
    payu: PayU, buyer: Buyer, country: str, postcode: str, typed: str, phone: str
) -> None:
    buyer.fill_cart()
    buyer.session.headers["X-Real-IP"] = "2001:db8::7"
    address = {"country": country, "postcode": postcode, "state": {"RO": "B", "HU": "BU"}.get(country, "")}
    person = {"phone": typed, "first_name": "Łucja", "last_name": "Góra" * 26, "city": "Łódź", "address_1": "a" * 60}
    order_in_block(buyer, data={"thems_payu_locale": "ro_RO"}, **address, **person)
    order = payu.newest()
    assert (order["buyer"]["phone"], order["buyer"]["language"], order["buyer"]["firstName"]) == (phone, "ro", "Łucja")
    assert order["threeDsAuthentication"]["cardholder"]["billingAddress"]["city"] == "Lódz"
    assert order["customerIp"] == "2001:0db8:0000:0000:0000:0000:0000:0007"


def test_stock_stays_reserved_and_only_the_paid_items_leave_the_cart(shop: Shop, payu: PayU, buyer: Buyer) -> None:
    buyer.fill_cart("scarf")
    order = payu.orders[payu_order(order_in_block(buyer)["payment_result"]["redirect_url"])]
    assert order["validityTime"] == "3600"
    assert shop.ask_quickly(RESERVED, number(order)) > 24
    payu.become(order["orderId"], "CANCELED")
    assert shop.ask_quickly(RESERVED, number(order)) == 0
    order = payu.orders[payu_order(order_in_block(buyer)["payment_result"]["redirect_url"])]
    assert (order["status"], shop.ask_quickly(RESERVED, number(order)) > 24) == ("NEW", True)
    buyer.fill_cart("hat")
    payu.pay(order["orderId"])
    assert [[item["sku"] for item in call(buyer, "cart")["items"]] for _ in range(2)] == [["hat"]] * 2
    payu.pay(payu_order(order_in_block(buyer)["payment_result"]["redirect_url"]))
    assert [call(buyer, "cart")["items"] for _ in range(2)] == [[]] * 2


def test_an_expired_order_says_so_in_the_buyers_language_and_keeps_the_cart(
    shop: Shop, payu: PayU, buyer: Buyer
) -> None:
    (packs := shop.home / "site" / "wp-content" / "languages").mkdir(exist_ok=True)
    (packs / "ro_RO.l10n.php").write_text("<?php return ['messages' => []];")
    buyer.fill_cart()
    buyer.session.cookies["pll_language"] = "ro"
    order_in_block(buyer)
    order = payu.newest()
    assert "Nu ați plătit" in buyer.get(f"{order['continueUrl']}&error=501")
    shop.ask_quickly("wc_get_order($given)->update_status('cancelled');", number(order))
    for browser in (buyer, Buyer(shop)):
        assert "Comanda dumneavoastră a expirat" in browser.get(f"{order['continueUrl']}&error=501")
    assert len(call(buyer, "cart")["items"]) == 1


def test_the_store_api_takes_only_payu_for_a_partly_paid_order(shop: Shop, payu: PayU, buyer: Buyer) -> None:
    order = payu.orders[make_order(shop, payu, total=20)]
    shop.ask("wc_get_order($given)->calculate_totals();", number(order))  # the scarf costs more
    payu.pay(order["orderId"])
    reopen = "$order = wc_get_order($given); $order->update_status('pending'); return $order->get_order_key();"
    billing = {name.removeprefix("billing_"): value for name, value in ADDRESS.items()}
    body = {"key": shop.ask(reopen, number(order)), "billing_email": billing["email"], "billing_address": billing}
    shop.ask("update_option('woocommerce_cod_settings', ['enabled' => 'yes']);")
    cod, own = (call(buyer, f"checkout/{number(order)}", body | {"payment_method": to}) for to in ("cod", "thems_payu"))
    shop.ask("delete_option('woocommerce_cod_settings');")
    assert cod.get("code") == "woocommerce_rest_checkout_payment_method_disabled", cod
    assert payu.orders[payu_order(own["payment_result"]["redirect_url"])]["totalAmount"] == "3900"
