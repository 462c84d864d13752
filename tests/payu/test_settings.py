"""The plugin's settings page, diagnostics, translations and uninstallation."""

import html
import re

import pytest
import requests

from tests.payu.fake_payu import PayU
from tests.payu.orders import make_order, number
from tests.payu.shops import Shop, describe_keys, found

pytestmark = pytest.mark.woocommerce
PAGE = "/wp-admin/admin.php?page=wc-settings&tab=checkout&section=thems_payu"
FORM = "woocommerce_thems_payu"
FIELD = rf'name="({FORM}_points_of_sale[^"]+)".*? value="([^"]*)"(?: placeholder| selected)'
STORED = """return array_map(fn($row) => [$row['mode'], $row['id'], $row['second_key'], $row['client_secret']],
    get_option('woocommerce_thems_payu_settings')['points_of_sale']);"""
UNPAID = ("You have not paid yet: PayU did not receive your payment. "
          "You can try again here, or choose another payment method.")  # fmt: skip
LANGUAGES = [("pl_PL", "Nie zapłacono"), ("ro_RO", "Nu ați plătit"), ("cs_CZ", "Zatím nemáte")]
UNINSTALL = """define('WP_UNINSTALL_PLUGIN', 'thems-payu/thems-payu.php'); global $wpdb;
$kept = get_option('woocommerce_thems_payu_settings');
$orders = count(wc_get_orders(['limit' => -1]));
require WP_PLUGIN_DIR . '/thems-payu/uninstall.php';
$left = $wpdb->get_col("SELECT option_name FROM $wpdb->options WHERE option_name LIKE '%thems_payu%'");
update_option('woocommerce_thems_payu_settings', $kept);
return [$left, $orders - count(wc_get_orders(['limit' => -1])),
    (int) $wpdb->get_var('SELECT COUNT(*) FROM wp_thems_payu_payments')];"""


@pytest.fixture(scope="module")
def owner(shop: Shop) -> requests.Session:
    return shop.administrator()


def read(owner: requests.Session, url: str) -> str:
    return html.unescape(owner.get(url, timeout=120).text)


def test_the_settings_page_does_not_reveal_secrets(shop: Shop, payu: PayU, owner: requests.Session) -> None:
    page = owner.get(shop.url + PAGE, timeout=120).text
    pos = payu.points_of_sale["300746"]
    assert 'value="300746"' in page
    assert pos.second_key not in page
    assert pos.client_secret not in page
    before = shop.ask(STORED)
    form = {name: html.unescape(value) for name, value in re.findall(FIELD, page)}
    form |= {"_wpnonce": found(r'name="_wpnonce" value="(\w+)"', page), "save": "Save changes", f"{FORM}_enabled": "1",
             f"{FORM}_title": "PayU", f"{FORM}_description": "By card", f"{FORM}_mode": "live",
             f"{FORM}_offers_page": "1"}  # fmt: skip
    after_test = html.unescape(found(r'href="([^"]*thems-payu-test=[^"]*)"', page))
    assert "Your settings have been saved" in owner.post(after_test, form, timeout=120).text
    assert shop.ask(STORED) == before, "empty fields must keep the stored values"
    for currency, reason in {
        "LEI": '"LEI" is not a currency',
        "JPY": "JPY is not offered",
    }.items():
        row = {"currency": currency, "id": "7", "second_key": "a", "client_secret": "b"}
        another = {f"{FORM}_points_of_sale[4][{name}]": value for name, value in row.items()}
        text = owner.post(shop.url + PAGE, {**form, **another}, timeout=120).text
        assert f"The point of sale 7 was not saved. {reason}" in html.unescape(text)
    twice = {name.replace("[0]", "[4]"): value or "a" for name, value in form.items() if "[0]" in name}
    assert "Another one has the same POS ID" in owner.post(shop.url + PAGE, {**form, **twice}, timeout=120).text
    assert shop.ask(STORED) == before


def test_the_rest_api_neither_reveals_nor_loses_the_keys(shop: Shop, payu: PayU) -> None:
    before = shop.ask(STORED)
    responses = shop.ask("""wp_set_current_user(1);
        $change = new WP_REST_Request('PUT', '/wc/v3/payment_gateways/thems_payu'); $change['title'] = 'PayU';
        $others = ['/wc/v2/payment_gateways', '/wc/v3/payment_gateways', '/wc/v3/payment_gateways/thems_payu'];
        $option = new WP_REST_Request('GET', '/wc-admin/options');
        $option['options'] = 'woocommerce_thems_payu_settings';
        $requests = [$change, $option, ...array_map(fn($path) => new WP_REST_Request('GET', $path), $others)];
        return array_map(fn($request) => json_encode(rest_do_request($request)->get_data()), $requests);""")
    pos = payu.points_of_sale["300746"]
    assert all("offers_page" in text and pos.second_key not in text for text in responses)
    assert shop.ask(STORED) == before


def test_the_connection_test_explains_its_result(shop: Shop, payu: PayU, owner: requests.Session) -> None:
    def press() -> str:
        address = found(r'href="([^"]*thems-payu-test=[^"]*)"', owner.get(shop.url + PAGE, timeout=120).text)
        return read(owner, html.unescape(address))

    text = press()
    assert "300746 (EUR, Live). Its payment methods: Card, Apple Pay, Google Pay." in text
    assert "Notifications can arrive at" in text
    assert "Not checked: the second key" in text
    assert payu.newest()["status"] == "CANCELED"
    euro, forint, zloty, _ = describe_keys(payu)
    wrong = [
        {**euro, "id": "999999", "client_id": "300746"},
        {**forint, "currency": "PLN"},
        {**zloty, "currency": "LEI"},
    ]
    shop.configure(points_of_sale=wrong)
    red = "".join(re.findall("inline notice-error.*?</div>", press()))
    shop.configure(points_of_sale=describe_keys(payu))
    assert "refuses orders for the point of sale 999999" in red
    assert "refuses orders for the point of sale 300747" in red
    assert '"LEI" is not a currency' in red
    pos = payu.points_of_sale["300746"]
    pos.client_secret, right = "changed", pos.client_secret
    payu.tokens.clear()
    assert "PayU does not accept the client_id and client_secret of the point of sale 300746" in press()
    pos.client_secret, payu.is_down = right, True
    assert "PayU cannot be reached from this server" in press()


def test_the_owner_is_warned_when_notifications_do_not_arrive(shop: Shop, payu: PayU, owner: requests.Session) -> None:
    words = "PayU's notifications do not reach this shop"
    shop.ask("$GLOBALS['wpdb']->query('DELETE FROM wp_thems_payu_payments');")
    mine = make_order(shop, payu)
    payu.notifies = False
    payu.pay(mine)
    shop.reconcile()
    assert words not in read(owner, f"{shop.url}/wp-admin/"), "the notification may still arrive"
    shop.ask("$GLOBALS['wpdb']->query('UPDATE wp_thems_payu_payments SET created_at = created_at - 3600');")
    assert words in read(owner, f"{shop.url}/wp-admin/")
    assert payu.notify(mine) == 200
    assert words not in read(owner, f"{shop.url}/wp-admin/")


def test_sandbox_orders_are_marked_and_closed_when_the_shop_goes_live(
    shop: Shop, payu: PayU, owner: requests.Session
) -> None:
    shop.configure(mode="sandbox")
    paid, left = (payu.orders[make_order(shop, payu)] for _ in range(2))
    payu.pay(paid["orderId"])
    assert paid["merchantPosId"] == "900746"
    assert "Subject: [TEST] " in shop.mails
    orders = read(owner, f"{shop.url}/wp-admin/admin.php?page=wc-orders&s=")
    assert "PayU is in sandbox mode" in orders
    assert f"#{number(paid)} [TEST] Ada" in orders + read(owner, f"{shop.url}/wp-admin/edit.php?post_type=shop_order")
    shop.configure(mode="live", points_of_sale=describe_keys(payu)[:-1])
    shop.reconcile()
    shop.configure(points_of_sale=describe_keys(payu))
    assert (shop.payments()[-1]["status"], shop.payments()[-1]["problem"]) == ("CANCELED", "")
    shop.ask("WC()->payment_gateways()->payment_gateways()['thems_payu']->process_payment($given);", number(left))
    assert payu.newest()["merchantPosId"] == "300746"
    assert "TEST" not in shop.ask("return wc_get_order($given)->get_payment_method_title();", number(left))


def test_removing_a_point_of_sale_with_payments_is_a_notice(shop: Shop, payu: PayU, owner: requests.Session) -> None:
    payu.pay(make_order(shop, payu))
    for keys, is_shown in ((describe_keys(payu)[1:], True), (describe_keys(payu), False)):
        shop.configure(points_of_sale=keys)
        assert ("300746 is no longer in the settings" in read(owner, f"{shop.url}/wp-admin/")) is is_shown


def test_messages_for_buyers_are_translated(shop: Shop) -> None:
    packs = shop.home / "site" / "wp-content" / "languages"
    packs.mkdir(exist_ok=True)
    for locale, _ in LANGUAGES:  # a real shop has WordPress' language pack for its locale
        (packs / f"{locale}.l10n.php").write_text("<?php return ['messages' => []];")
    code = "return array_map(fn($to) => [switch_to_locale($to), __($given[1], 'thems-payu')][1], $given[0]);"
    texts = shop.ask(code, [[locale for locale, _ in LANGUAGES], UNPAID])
    assert [text[: len(words)] for text, (_, words) in zip(texts, LANGUAGES, strict=True)] == [w for _, w in LANGUAGES]


def test_removing_the_plugin_keeps_orders_and_payments(shop: Shop, payu: PayU) -> None:
    make_order(shop, payu)
    left, fewer, payments = shop.ask(UNINSTALL)
    assert left == ["thems_payu_schema"]
    assert fewer == 0
    assert payments > 0
