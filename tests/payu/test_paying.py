"""An order is paid exactly once, and only by its own payment, however PayU's notifications arrive."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import requests

from tests.payu.buyers import Buyer, payu_order
from tests.payu.databases import member
from tests.payu.fake_payu import PayU
from tests.payu.orders import make_order, number, state
from tests.payu.shops import Shop, describe_keys
from tests.support.waiting import eventually


def test_a_shopper_orders_and_pays(shop: Shop, payu: PayU, buyer: Buyer) -> None:
    mine = payu_order(buyer.order())
    order = payu.orders[mine]
    before = state(shop, order)
    assert not before.is_paid
    assert int(order["totalAmount"]) == sum(int(line["unitPrice"]) for line in order["products"]) == 5900
    payu.pay(mine)
    assert payu.answers == [200]
    assert state(shop, order) == before.paid()


def notify_ten_times(shop: Shop, payu: PayU, order: dict[str, Any], meanwhile: Callable[[], None]) -> list[int]:
    """Send ten identical notifications to two web servers at once. Return the HTTP statuses."""
    order["status"] = "COMPLETED"
    body = payu.notification(order["orderId"])
    addresses = [order["notifyUrl"].replace(shop.url, machine) for machine in shop.machines] * 5
    with ThreadPoolExecutor(10) as pool:
        answers = pool.map(lambda url: payu.send(url, body, payu.signed(order["merchantPosId"], body)), addresses)
        meanwhile()
        return [*answers]


def test_ten_concurrent_notifications_on_two_web_servers_pay_once(shop: Shop, payu: PayU) -> None:
    mine = make_order(shop, payu)
    order = payu.orders[mine]
    before = state(shop, order)
    answers = notify_ten_times(shop, payu, order, lambda: None)
    assert set(answers) <= {200, 503}
    assert 200 in answers
    assert state(shop, order) == before.paid()
    assert payu.notify(mine) == 200, "a retry after a 503 must succeed"
    assert state(shop, order) == before.paid()


def test_a_payment_survives_a_database_writer_switchover(shop: Shop, payu: PayU) -> None:
    before_it, during_it = (payu.orders[make_order(shop, payu)] for _ in range(2))
    first = shop.writer.now
    with member(joins=first) as second:
        before = state(shop, before_it)
        shop.writer.hand_over(second)
        payu.pay(before_it["orderId"])
        assert payu.answers == [200]
        assert state(shop, before_it) == before.paid()
        before = state(shop, during_it)
        answers = notify_ten_times(shop, payu, during_it, lambda: shop.writer.hand_over(first))
        assert payu.notify(during_it["orderId"]) == 200, f"the retry after {answers} must succeed"
        assert state(shop, during_it) == before.paid()
        eventually(lambda: second.ask("SELECT 1 FROM shop.wp_options LIMIT 1") == "1\n", "the old writer is gone", 10)
    assert state(shop, during_it) == before.paid()


def test_late_and_repeated_notifications_change_nothing(shop: Shop, payu: PayU) -> None:
    mine = make_order(shop, payu)
    before = state(shop, payu.orders[mine])
    for status in ("PENDING", "COMPLETED", "PENDING", "CANCELED", "NEW", "COMPLETED", "WAITING_FOR_CONFIRMATION"):
        payu.become(mine, status)
    assert payu.answers == [200] * 7
    assert state(shop, payu.orders[mine]) == before.paid()


WRONG: dict[str, tuple[int, dict[str, Any]]] = {
    "a smaller amount": (422, {"totalAmount": "100"}),
    "another currency": (422, {"currencyCode": "PLN"}),
    "another shop's order": (404, {"orderId": "AAAAAAAAAA261223GUEST000P01"}),
    "an unknown order": (404, {"extOrderId": "999999-0123456789abcdef"}),
    "a list instead of a string": (404, {"extOrderId": ["1"]}),
}


def test_invalid_notifications_are_rejected_and_change_nothing(shop: Shop, payu: PayU) -> None:
    mine = make_order(shop, payu)
    order = payu.orders[mine]
    before, url = state(shop, order), order["notifyUrl"]
    for what, (status, changed) in WRONG.items():
        assert payu.notify(mine, status="COMPLETED", **changed) == status, what
    body = payu.notification(mine, status="COMPLETED")
    right = payu.signed("300746", body)
    key = payu.points_of_sale["300746"].second_key
    forged = {
        "without a signature": {},
        "with the key of another point of sale": payu.signed("300747", body),
        "for another body": payu.signed("300746", body + b" "),
        "by an algorithm of the sender's choice": {
            "OpenPayu-Signature": right["OpenPayu-Signature"].replace("MD5", "crc32b")
        },
    }
    for what, headers in forged.items():
        assert payu.send(url, body, {**headers, "Content-Type": "application/json"}) == 403, what
    assert payu.send(url.replace("300746", "300747"), body, right) == 403
    assert payu.send(url, b"{", right) == 400
    large = json.dumps({"order": ["x" * 100] * 100_000}).encode()
    assert len(large) > 10_000_000
    assert payu.send(url, large, payu.signed("300746", large)) == 413
    assert state(shop, order) == before
    assert key not in shop.logs
    assert "PHP Fatal" not in shop.logs
    payu.pay(mine)
    assert state(shop, order) == before.paid(), "the genuine notification must still be accepted"


def test_a_notification_during_a_database_outage_is_retried(shop: Shop, payu: PayU) -> None:
    mine = make_order(shop, payu)
    before = state(shop, payu.orders[mine])
    with shop.without_database():
        payu.pay(mine)
    assert payu.answers[0] >= 500, "a 5xx status makes PayU retry"
    assert payu.notify(mine) == 200
    assert state(shop, payu.orders[mine]) == before.paid()


def test_the_buyer_returns_before_the_notification(shop: Shop, payu: PayU, buyer: Buyer) -> None:
    mine = payu_order(buyer.order())
    order = payu.orders[mine]
    before = state(shop, order)
    payu.notifies = False
    payu.pay(mine)
    payu.asked.clear()
    thanks = buyer.get(order["continueUrl"])
    assert str(number(order)) in thanks
    assert state(shop, order) == before.paid()
    for _ in range(3):
        buyer.get(order["continueUrl"])
    assert payu.asked == [f"GET /api/v2_1/orders/{mine}"], "reloading the page must not query PayU again"
    assert payu.notify(mine) == 200
    assert state(shop, order) == before.paid()


@pytest.mark.parametrize("error", ["501", "503"])
def test_a_buyer_who_has_not_paid_sees_a_notice(payu: PayU, buyer: Buyer, error: str) -> None:
    mine = payu_order(buyer.order())
    assert "You have not paid" in buyer.get(f"{payu.orders[mine]['continueUrl']}&error={error}")


def test_the_return_url_cannot_be_guessed(shop: Shop, payu: PayU) -> None:
    address = payu.orders[make_order(shop, payu)]["continueUrl"]
    payu.asked.clear()
    answer = requests.get(address[:-1] + ("0" if address[-1] != "0" else "1"), timeout=60, allow_redirects=False)
    assert answer.status_code == 200
    assert payu.asked == []


def test_reconciliation_makes_up_for_a_lost_notification(shop: Shop, payu: PayU) -> None:
    mine = make_order(shop, payu)
    before = state(shop, payu.orders[mine])
    payu.notifies = False
    payu.pay(mine)
    payu.faults.append("broken")
    shop.reconcile()
    assert state(shop, payu.orders[mine]) == before, "PayU was down"
    payu.faults.append("expired")
    shop.reconcile()
    assert state(shop, payu.orders[mine]) == before.paid()


VERSION_1 = """global $wpdb; $settings = get_option('woocommerce_thems_payu_settings');
$settings['points_of_sale'] = [array_diff_key($settings['points_of_sale'][0], ['mode' => 0])];
update_option('woocommerce_thems_payu_settings', $settings); update_option('thems_payu_schema', '1');
$wpdb->query('ALTER TABLE wp_thems_payu_payments DROP ' . implode(', DROP ', $given));"""
NEW_COLUMNS = "mode capture_units captured_at unsure refunds paid_outside problem_units dismissed error valid_until"
# As in a database failover during the upgrade.
LOSE_STATEMENT = """add_filter('query', fn($sql) => str_contains($sql, '%s') ? '' : $sql);
Thems\\PayU\\Payments::install_if_new();"""


@pytest.mark.parametrize("lost", ["no statement", "SET mode", "ADD COLUMN valid_until"])
def test_a_payment_of_version_1_is_completed_after_the_upgrade_and_a_change_of_mode(
    shop: Shop, payu: PayU, lost: str
) -> None:
    mine = make_order(shop, payu)
    before = state(shop, payu.orders[mine])
    shop.ask(VERSION_1 + LOSE_STATEMENT % lost, NEW_COLUMNS.split())
    assert shop.payments()[-1]["mode"] == "live"
    assert shop.ask("return get_option('thems_payu_schema');") == "2"
    shop.configure(mode="sandbox")
    payu.notifies = False
    payu.pay(mine)
    shop.reconcile()
    assert shop.ask("return Thems\\PayU\\Settings::points_of_sale()[0]->mode;") == "live"
    shop.configure(mode="live", points_of_sale=describe_keys(payu))
    assert state(shop, payu.orders[mine]) == before.paid()
    assert make_order(shop, payu) != mine


def test_stuck_payments_are_counted(shop: Shop, payu: PayU) -> None:
    def hanging() -> dict[str, int]:
        shop.reconcile()
        return dict(json.loads(shop.ask("return get_option('thems_payu_hanging');")))

    before = hanging()["orders"]
    mine = make_order(shop, payu)
    payu.orders[mine]["status"] = "PENDING"
    assert hanging()["orders"] == before, "a recent payment is not stuck"
    old = "global $wpdb; $wpdb->update('wp_thems_payu_payments', ['created_at' => 1700000000], ['payu_id' => $given]);"
    shop.ask(old, mine)
    assert hanging() == {"orders": before + 1, "since": 1700000000}
    payu.become(mine, "COMPLETED")
    assert hanging()["orders"] == before


@pytest.mark.parametrize("fault", ["broken", "lost"])
def test_a_payu_outage_at_checkout_keeps_the_cart(payu: PayU, buyer: Buyer, fault: str) -> None:
    payu.faults += [fault] * 2
    words = buyer.fail_to_order()
    assert "PayU cannot be reached at the moment. Nothing was paid" in words
    assert "scarf" in buyer.cart()
    payu.faults.clear()
    assert payu_order(buyer.order()), "the same buyer can order a moment later"


def test_the_synthetic_check_learns_whether_a_payment_could_start(shop: Shop, payu: PayU) -> None:
    def find_problem() -> str:
        forget = "delete_transient('thems_payu_health');"
        return str(shop.ask_quickly(f"{forget} return apply_filters('thems_payment_problem', '');"))

    assert find_problem() == ""
    payu.is_down = True
    assert find_problem() == "PayU does not respond"
    payu.is_down = False
    shop.configure(points_of_sale=[{**row, "client_secret": "wrong"} for row in describe_keys(payu)])
    assert find_problem() == "PayU rejects the shop's keys"
    shop.configure(points_of_sale=[])
    assert find_problem() == "PayU has no point of sale for EUR"
    shop.configure(points_of_sale=describe_keys(payu))
    payu.asked.clear()
    shop.ask_quickly(
        "delete_transient('thems_payu_health'); foreach ([1, 2, 3] as $_) apply_filters('thems_payment_problem', '');"
    )
    assert len([call for call in payu.asked if "paymethods" in call]) == 1, "the check is public"
