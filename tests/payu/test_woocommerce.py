"""WooCommerce orders with pending payments, refunds and held payments, and the notices that staff see."""

import html
import json
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

from tests.payu.fake_payu import PayU
from tests.payu.orders import make_order, number, state
from tests.payu.shops import Shop, describe_keys, found
from thems_jobs.ops.shop.php_scripts import build_php_script, read_with_wordpress

pytestmark = pytest.mark.woocommerce
# All these orders are overdue for payment.
OLD = """global $wpdb;
foreach ($given as $id) {
    $wpdb->update("{$wpdb->prefix}wc_orders", ['date_updated_gmt' => '2026-01-01'], ['id' => $id]);
    $wpdb->update($wpdb->posts, ['post_modified' => '2026-01-01', 'post_modified_gmt' => '2026-01-01'], ['ID' => $id]);
}
wp_cache_flush();
wc_cancel_unpaid_orders();"""


def status(shop: Shop, order: dict[str, Any]) -> str:
    return str(shop.ask("return wc_get_order($given)->get_status();", number(order)))


def notes(shop: Shop, order: dict[str, Any]) -> str:
    code = "return implode('|', array_map(fn($note) => $note->content, wc_get_order_notes(['order_id' => $given])));"
    return str(shop.ask(code, number(order)))


def become(shop: Shop, order: dict[str, Any], new: str) -> None:
    """Change the order's status manually."""
    shop.ask("wc_get_order($given[0])->update_status($given[1]);", [number(order), new])


def problems(shop: Shop, order: dict[str, Any]) -> list[str]:
    return [row["problem"] for row in shop.payments() if int(row["order_id"]) == number(order) and row["problem"]]


def test_money_for_a_cancelled_order_is_found_and_shown(shop: Shop, payu: PayU) -> None:
    mine = make_order(shop, payu)
    order = payu.orders[mine]
    payu.is_down = True
    become(shop, order, "cancelled")
    payu.is_down = False
    before = state(shop, order)
    payu.pay(mine)
    assert payu.answers == [200]
    assert state(shop, order) == before, "the items may be out of stock by now"
    assert problems(shop, order) == ["canceled"]
    staff = shop.administrator()
    seen = staff.get(f"{shop.url}/wp-admin/", timeout=120).text
    assert "The buyer has paid 59.00 EUR, but the order is cancelled" in seen
    done = f'href="([^"]*payment={shop.payments()[-1]["id"]}&[^"]*done[^"]*)"'
    staff.get(html.unescape(found(done, seen)), timeout=120)
    shop.reconcile()
    assert problems(shop, order) == []
    assert "admin marked this as done" in notes(shop, order)
    payu.refund_in_panel(mine, 900)
    assert shop.ask(REFUNDED, number(order)) == [9, 1, "cancelled"]
    seen = staff.get(f"{shop.url}/wp-admin/", timeout=120).text
    pay_back = html.unescape(found(done.replace("done", "pay-back"), seen))
    assert [staff.get(pay_back, timeout=120).status_code for _ in range(2)] == [200, 500], "a double click"
    assert payu.count_paid_back(mine) == 5900
    assert (shop.ask(REFUNDED, number(order)), problems(shop, order)) == ([59, 2, "refunded"], [])


def test_a_cancelled_order_cannot_be_paid_any_more(shop: Shop, payu: PayU) -> None:
    mine = make_order(shop, payu)
    become(shop, payu.orders[mine], "cancelled")
    assert payu.orders[mine]["status"] == "CANCELED"
    assert status(shop, payu.orders[mine]) == "cancelled"


def test_payu_is_queried_before_an_unpaid_order_is_cancelled(shop: Shop, payu: PayU) -> None:
    paid, paying, left, unknown = (payu.orders[make_order(shop, payu)] for _ in range(4))
    payu.notifies = False
    paid["status"], paying["status"] = "COMPLETED", "PENDING"
    payu.aimed += [(f"GET .*/{unknown['orderId']}", "broken")]
    shop.ask(OLD, [number(order) for order in (paid, paying, left, unknown)])
    found = [status(shop, order) for order in (paid, paying, left, unknown)]
    assert found == ["processing", "pending", "cancelled", "pending"]
    assert left["status"] == "CANCELED"


def test_an_order_that_changed_after_the_buyer_went_to_pay(shop: Shop, payu: PayU) -> None:
    more, less = (payu.orders[make_order(shop, payu)] for _ in range(2))
    change = "$order = wc_get_order($given[0]); $order->set_total($given[1]); $order->save();"
    shop.ask(change, [number(more), 60])
    shop.ask(change, [number(less), 50])
    payu.pay(more["orderId"])
    payu.pay(less["orderId"])
    assert status(shop, more) == "on-hold"
    assert problems(shop, more) == ["total"]
    assert "has paid 1.00 EUR less than the order total" in notes(shop, more)
    assert (status(shop, less), problems(shop, less)) == ("processing", ["overpaid"])
    shop.ask(change, [number(more), 59])
    payu.refund_in_panel(less["orderId"], 900)
    assert (status(shop, more), problems(shop, more), problems(shop, less)) == ("processing", [], [])
    assert shop.ask(REFUNDED, number(less))[0] == 0, "the order never showed that money"


def test_a_different_amount_confirmed_by_payu_puts_the_order_on_hold(shop: Shop, payu: PayU) -> None:
    order = payu.orders[make_order(shop, payu)]
    order["totalAmount"] = "100"
    payu.pay(order["orderId"])
    assert payu.answers == [200]
    assert status(shop, order) == "on-hold"
    assert problems(shop, order) == ["total"]


def test_a_double_payment_is_detected(shop: Shop, payu: PayU) -> None:
    first = make_order(shop, payu)
    order_id = number(payu.orders[first])
    again = "return WC()->payment_gateways()->payment_gateways()['thems_payu']->process_payment($given)['redirect'];"
    shop.ask(again, order_id)
    second = payu.newest()["orderId"]
    assert first != second
    assert payu.orders[first]["status"] == "CANCELED"
    assert status(shop, payu.orders[first]) == "pending"
    payu.pay(second)
    before = state(shop, payu.orders[second])
    assert before.status == "processing"
    payu.become(first, "COMPLETED")  # the bank completes the cancelled payment anyway
    assert state(shop, payu.orders[second]) == before
    assert problems(shop, payu.orders[first]) == ["twice"]
    assert "order-received" in shop.ask(again, order_id), "a paid order cannot be paid again"
    shop.ask("Thems\\PayU\\Refunds::pay_back(Thems\\PayU\\Payments::of_order($given)[0], 5900);", order_id)
    assert (payu.count_paid_back(first), payu.count_paid_back(second)) == (5900, 0)
    assert (shop.ask(REFUNDED, order_id), problems(shop, payu.orders[first])) == ([0, 0, "processing"], [])


def test_two_payments_of_a_cancelled_order_are_paid_back_after_a_failure(shop: Shop, payu: PayU) -> None:
    first = payu.orders[make_order(shop, payu)]
    shop.ask("(new Thems\\PayU\\Gateway())->process_payment($given);", number(first))
    both = [payu.newest()["orderId"], first["orderId"]]
    for one in both:
        payu.pay(one)
    become(shop, first, "cancelled")
    pay_back = "return Thems\\PayU\\Refunds::pay_back(Thems\\PayU\\Payments::of_order($given)[0], 11800) === true;"
    payu.aimed += [("POST .*/refunds", "broken"), ("POST .*/refunds", "refused")]
    assert [shop.ask(pay_back, number(first)) for _ in range(2)] == [False, True]
    assert ([*map(payu.count_paid_back, both)], problems(shop, first)) == ([5900, 5900], [])


def test_a_payment_that_expires_can_be_made_again(shop: Shop, payu: PayU) -> None:
    order = payu.orders[make_order(shop, payu)]
    payu.become(order["orderId"], "CANCELED")
    assert status(shop, order) == "failed"
    again = "return WC()->payment_gateways()->payment_gateways()['thems_payu']->process_payment($given)['redirect'];"
    assert payu.url in shop.ask(again, number(order))
    payu.pay(payu.newest()["orderId"])
    assert status(shop, order) == "processing"


def test_another_plugin_dies_while_the_order_becomes_paid(shop: Shop, payu: PayU) -> None:
    order = payu.orders[make_order(shop, payu)]
    before = state(shop, order)
    trap = shop.home / "site" / "wp-content" / "mu-plugins" / "trap.php"
    trap.parent.mkdir(exist_ok=True)
    trap.write_text("<?php add_action('woocommerce_order_status_pending_to_processing', fn() => exit, 1);")
    payu.pay(order["orderId"])
    trap.unlink()
    assert state(shop, order).status == "processing"
    assert payu.notify(order["orderId"]) == 503, "the lock of the dead request is still there"
    shop.ask("""global $wpdb; $wpdb->query("UPDATE $wpdb->options SET option_value = '1-dead'
        WHERE option_name LIKE 'thems_payu_lock%'");""")
    assert payu.notify(order["orderId"]) == 200
    assert state(shop, order).stock == before.stock - 1


def test_notifications_arrive_if_a_plugin_restricts_the_rest_api(shop: Shop, payu: PayU) -> None:
    order = payu.orders[make_order(shop, payu)]
    guard = shop.home / "site" / "wp-content" / "mu-plugins" / "guard.php"
    guard.parent.mkdir(exist_ok=True)
    guard.write_text(
        "<?php add_filter('rest_authentication_errors', fn() => new WP_Error('no', 'no', ['status' => 401]));"
    )
    try:
        payu.pay(order["orderId"])
    finally:
        guard.unlink()
    assert payu.answers == [200]


AMOUNTS = [("HUF", "12990", 1299000), ("EUR", "12345.67", 1234567)]


@pytest.mark.parametrize(("currency", "total", "units"), AMOUNTS)
def test_amounts_arrive_to_the_last_unit(shop: Shop, payu: PayU, currency: str, total: str, units: int) -> None:
    order = payu.orders[make_order(shop, payu, currency=currency, total=total, number=3)]
    assert order["totalAmount"] == str(units)
    assert sum(int(line["unitPrice"]) * int(line["quantity"]) for line in order["products"]) == units
    payu.pay(order["orderId"])
    assert status(shop, order) == "processing"


# --- refunds ----------------------------------------------------------------------------------------------------------

REFUND = """$made = wc_create_refund(
    ['order_id' => $given[0], 'amount' => $given[1], 'refund_payment' => true, 'reason' => 'Hole']);
return is_wp_error($made) ? $made->get_error_message() : 'done';"""
REFUNDED = """$order = wc_get_order($given);
return [$order->get_total_refunded(), count($order->get_refunds()), $order->get_status()];"""


def paid_order(shop: Shop, payu: PayU, **how: Any) -> dict[str, Any]:
    order = payu.orders[make_order(shop, payu, **how)]
    payu.pay(order["orderId"])
    return order


def test_refunds_from_the_shop_reach_payu(shop: Shop, payu: PayU) -> None:
    order = paid_order(shop, payu)
    mine, order_id = order["orderId"], number(order)
    for amount in ("0", "1.005", "59.01", "-1"):
        assert shop.ask(REFUND, [order_id, amount]) != "done", amount
    payu.faults.append("broken")
    assert "Nothing was refunded. PayU returned 503" in shop.ask(REFUND, [order_id, "9"])
    payu.aimed.append(("POST .*/refunds", "refused"))
    assert "NO_BALANCE, Lack of funds in account" in shop.ask(REFUND, [order_id, "9"])
    assert mine not in payu.refunds
    assert shop.ask(REFUNDED, order_id) == [0, 0, "processing"]
    assert shop.ask(REFUND, [order_id, "9"]) == "done"
    [part] = payu.refunds[mine]
    assert (part["amount"], part["description"]) == ("900", "Hole")
    assert payu.end_refund(mine, part) == payu.end_refund(mine, part) == 200
    assert notes(shop, order).count("PayU has refunded 9.00 EUR") == 1
    assert shop.ask(REFUND, [order_id, "50"]) == "done"
    assert [refund["amount"] for refund in payu.refunds[mine]] == ["900", "5000"]
    assert shop.ask(REFUNDED, order_id) == [59, 2, "refunded"]
    assert payu.end_refund(mine, payu.refunds[mine][1], "CANCELED") == 200
    assert problems(shop, order) == ["refund"]
    payu.refund_in_panel(mine, 5000)
    assert (shop.ask(REFUNDED, order_id), problems(shop, order)) == ([59, 2, "refunded"], [])


@pytest.mark.parametrize("fault", ["late", "lost", "broken"])
def test_a_refund_without_a_response_is_paid_once(shop: Shop, payu: PayU, fault: str) -> None:
    order = paid_order(shop, payu)
    payu.aimed += [("POST .*/refunds", fault)] * 2
    assert shop.ask(REFUND, [number(order), "30"]) == "done"
    shop.reconcile()
    assert (payu.count_paid_back(order["orderId"]), shop.ask(REFUNDED, number(order))[0]) == (3000, 30)
    assert problems(shop, order) == []


def test_refunds_whose_notifications_are_lost_are_reconciled(shop: Shop, payu: PayU) -> None:
    order = paid_order(shop, payu)
    payu.notifies = False
    refund = payu.refund_in_panel(order["orderId"], 1000)
    assert "did not show yet" in shop.ask(REFUND, [number(order), "10"])
    payu.refund_in_panel(order["orderId"], 2000)
    shop.ask("wc_create_refund(['order_id' => $given, 'amount' => 20]);", number(order))  # entered manually
    payu.refund_in_panel(order["orderId"], 500)
    shop.reconcile()
    assert (shop.ask(REFUNDED, number(order))[0], problems(shop, order)) == (35, [])
    payu.end_refund(order["orderId"], refund, "CANCELED")
    shop.reconcile()
    assert problems(shop, order) == ["refund"]


def test_two_refunds_at_the_same_moment(shop: Shop, payu: PayU) -> None:
    order = paid_order(shop, payu)
    with ThreadPoolExecutor(2) as pool:
        results = [*pool.map(lambda _: shop.ask(REFUND, [number(order), "40"]), range(2))]
    paid_back = [refund["amount"] for refund in payu.refunds.get(order["orderId"], [])]
    assert paid_back == ["4000"] * results.count("done")
    assert len(paid_back) < 2
    assert shop.ask(REFUNDED, number(order))[0] == 40 * len(paid_back), "the shop and PayU disagree"


def test_refunds_from_payus_panel_appear_once(shop: Shop, payu: PayU) -> None:
    order = paid_order(shop, payu)
    refund = payu.refund_in_panel(order["orderId"], 1900)
    with ThreadPoolExecutor(4) as pool:
        assert {*pool.map(lambda _: payu.end_refund(order["orderId"], refund), range(4))} <= {200, 503}
    assert shop.ask(REFUNDED, number(order)) == [19, 1, "processing"]
    payu.refund_in_panel(order["orderId"], 4000)
    assert shop.ask(REFUNDED, number(order)) == [59, 2, "refunded"]


# --- delayed capture --------------------------------------------------------------------------------------------------


def test_a_held_payment_is_captured_when_the_order_is_processed(shop: Shop, payu: PayU) -> None:
    order = paid_order(shop, payu, currency="PLN")
    assert status(shop, order) == "on-hold"
    assert "PayU holds 59.00 PLN" in notes(shop, order)
    payu.notifies = False
    become(shop, order, "processing")
    assert order["status"] == "COMPLETED"
    assert payu.notify(order["orderId"]) == 200
    assert problems(shop, order) == []
    assert shop.ask("return wc_get_order($given)->get_transaction_id();", number(order)) == order["orderId"]


@pytest.mark.parametrize(("total", "captured", "problem"), [(40, 4000, []), (80, 5900, ["total"])])
def test_no_more_than_the_edited_total_is_captured(
    shop: Shop, payu: PayU, total: int, captured: int, problem: list[str]
) -> None:
    order = paid_order(shop, payu, currency="PLN")
    payu.aimed.append(("POST .*/captures", "late"))
    edit = "$order = wc_get_order($given[0]); $order->update_status('completed'); $order->set_total($given[1]);"
    shop.ask(edit + "$order->save();", [number(order), total])
    assert (payu.captured[order["orderId"]], problems(shop, order)) == (captured, problem)


def test_a_failed_capture_is_flagged_and_retried(shop: Shop, payu: PayU) -> None:
    expires, order = (paid_order(shop, payu, currency="PLN") for _ in range(2))
    payu.is_down = True
    become(shop, order, "completed")
    become(shop, expires, "completed")
    payu.is_down = False
    assert problems(shop, order) == ["capture"]
    assert "PayU returned 503" in notes(shop, order)
    shop.reconcile()
    assert (order["status"], problems(shop, order)) == ("COMPLETED", [])
    payu.become(expires["orderId"], "CANCELED")
    assert problems(shop, expires) == ["unpaid"]


def test_an_order_that_staff_mark_as_paid_through_payu_is_flagged(shop: Shop) -> None:
    order_id = shop.ask("""$order = wc_create_order(); $order->set_payment_method('thems_payu'); $order->set_total(5);
        $order->update_status('processing'); return $order->get_id();""")
    assert problems(shop, {"extOrderId": str(order_id)}) == ["unpaid"]


def test_an_old_cancellation_does_not_hide_a_late_authorisation(shop: Shop, payu: PayU) -> None:
    order = payu.orders[make_order(shop, payu, currency="PLN")]
    payu.become(order["orderId"], "CANCELED")
    payu.pay(order["orderId"])
    assert payu.notify(order["orderId"], status="CANCELED") == 200
    assert status(shop, order) == "on-hold"


def test_a_held_payment_is_released_when_the_order_is_cancelled(shop: Shop, payu: PayU) -> None:
    order = paid_order(shop, payu, currency="PLN")
    become(shop, order, "cancelled")
    assert order["status"] == "CANCELED"


def run_web_script(shop: Shop, script: str, asked: dict[str, Any]) -> dict[str, Any]:
    """Run a script from resources/web against the shop and return its JSON output."""
    text = read_with_wordpress(script).replace("/srv/shop/current", str(shop.home / "site"))
    done = subprocess.run(["php"], input=build_php_script(text, asked), capture_output=True, text=True)
    result: dict[str, Any] = json.loads(done.stdout)
    return result


def test_zabbix_gets_the_last_order_time_and_overdue_actions(shop: Shop, payu: PayU) -> None:
    now = int(time.time())
    before = run_web_script(shop, "pulse.php", {"since": now - 3600})
    payu.pay(make_order(shop, payu))
    after = run_web_script(shop, "pulse.php", {"since": now - 3600})
    assert sum(orders for _, orders in after["hours"]) == sum(orders for _, orders in before["hours"]) + 1
    assert now <= after["last"] <= time.time()
    shop.ask("as_schedule_single_action(time() - 3600, 'no_such_action');")
    late = run_web_script(shop, "pulse.php", {"since": now})
    assert late["late"] == after["late"] + 1
    assert 0 < late["late_since"] <= now - 3500


def test_the_daily_report_has_revenue_sales_and_stuck_payments(shop: Shop, payu: PayU) -> None:
    """Query as daily-report does on a web server. WooCommerce's own statistics may lag by twelve hours."""
    page = shop.ask("return wp_make_link_relative(get_permalink(wc_get_product_id_by_sku('scarf')));")

    def sales() -> dict[str, Any]:
        now = int(time.time())
        asked = {
            "spans": [[now - 86_400, now + 60], [now - 172_800, now - 86_400]],
            "paths": [page, "/no-such-page/", "/"],
        }
        return run_web_script(shop, "sales.php", asked)

    shop.reconcile()
    before, mine = sales(), make_order(shop, payu, number=2)
    payu.pay(mine)
    make_order(shop, payu)  # left unpaid
    after = sales()
    assert after["spans"][0]["orders"] == before["spans"][0]["orders"] + 1
    assert after["spans"][0]["turnover"] == before["spans"][0]["turnover"] + 2 * 59
    assert after["spans"][1] == {"orders": 0, "turnover": 0, "foreign": 0}
    assert [path for path, found in after["pages"].items() if found["product"]] == [page]
    assert "/no-such-page/" not in after["pages"]
    assert after["pages"][page]["sold"] == before["pages"][page]["sold"] + 2
    assert {"title": "Silk scarf, emerald", "sold": after["pages"][page]["sold"]} in after["best"]
    shop.ask("wc_create_refund(['order_id' => $given, 'amount' => 59]);", number(payu.orders[mine]))
    assert sales()["spans"][0]["turnover"] == before["spans"][0]["turnover"] + 59
    shop.reconcile()
    assert sales()["hanging"] == before["hanging"] + 1, "PayU has not paid that refund"


def test_the_pay_link_collects_the_rest_of_a_total_that_was_raised(shop: Shop, payu: PayU) -> None:
    order = payu.orders[make_order(shop, payu, total=100)]
    shop.ask("$order = wc_get_order($given); $order->set_total(120); $order->save();", number(order))
    payu.pay(order["orderId"])
    become(shop, order, "pending")
    assert problems(shop, order) == ["total"]
    unpaid = payu.orders[make_order(shop, payu, total=100)]
    shop.ask("update_option('woocommerce_cod_settings', ['enabled' => 'yes']);")
    link = "return wc_get_order($given)->get_checkout_payment_url();"
    page, usual = (shop.administrator().get(shop.ask(link, number(one)), timeout=120).text for one in (order, unpaid))
    shop.ask("delete_option('woocommerce_cod_settings');")
    assert "only for the remaining 20.00 EUR" in page
    assert [f'id="payment_method_{name}"' in page for name in ("thems_payu", "cod")] == [True, False]
    assert 'id="payment_method_cod"' in usual
    shop.ask("WC()->payment_gateways()->payment_gateways()['thems_payu']->process_payment($given);", number(order))
    rest = payu.newest()
    assert (rest["totalAmount"], [line["unitPrice"] for line in rest["products"]]) == ("2000", ["2000"])
    payu.pay(rest["orderId"])
    assert (status(shop, order), problems(shop, order)) == ("processing", [])
    refund = "return wc_create_refund(['order_id' => $given, 'amount' => 120, 'refund_payment' => true])->errors;"
    assert "Refund at most 100.00 EUR at a time" in str(shop.ask(refund, number(order)))


def test_a_capture_in_payus_panel_is_flagged_because_it_may_be_partial(shop: Shop, payu: PayU) -> None:
    order = paid_order(shop, payu, currency="PLN")
    payu.become(order["orderId"], "COMPLETED")
    assert problems(shop, order) == ["capture-unknown"]


def test_a_retired_point_of_sale_still_serves_its_payments(shop: Shop, payu: PayU) -> None:
    old = payu.orders[make_order(shop, payu)]
    payu.open("300750", "EUR")
    try:
        shop.configure(points_of_sale=describe_keys(payu))
        assert payu.orders[make_order(shop, payu)]["merchantPosId"] == "300750"
        payu.pay(old["orderId"])
        shop.ask("wc_create_refund(['order_id' => $given, 'amount' => 9, 'refund_payment' => true]);", number(old))
        assert (status(shop, old), payu.count_paid_back(old["orderId"])) == ("processing", 900)
        settings = f"{shop.url}/wp-admin/admin.php?page=wc-settings&tab=checkout&section=thems_payu"
        assert shop.administrator().get(settings, timeout=120).text.count("Retired: a later row") == 1
    finally:
        del payu.points_of_sale["300750"]
        shop.configure(points_of_sale=describe_keys(payu))


def test_sales_leave_out_sandbox_orders(shop: Shop, payu: PayU) -> None:
    asked = {"spans": [[int(time.time()) - 86_400, int(time.time()) + 86_400]], "paths": []}
    before = run_web_script(shop, "sales.php", asked)["spans"]
    shop.configure(mode="sandbox")
    try:
        order = paid_order(shop, payu)
        shop.ask("wc_create_refund(['order_id' => $given, 'amount' => 9, 'refund_payment' => true]);", number(order))
    finally:
        shop.configure(mode="live")
    assert run_web_script(shop, "sales.php", asked)["spans"] == before
