"""A stateful property test: after any sequence of events, an order agrees with PayU's money or is flagged.

The oracle reads only what WooCommerce shows and what the fake PayU has done. THEMS_EXAMPLES sets the number of orders,
and THEMS_SEED the first seed.
"""

import os
import random
import re
from collections import Counter
from contextlib import suppress
from typing import Any

import pytest

from tests.payu.fake_payu import PayU
from tests.payu.restores import Restores, restoring
from tests.payu.shops import Shop, describe_keys
from tests.support.sampling import WHOLE, count_examples

pytestmark = [pytest.mark.woocommerce, pytest.mark.timeout(7200)]
BATCHES = 4  # make test-all runs each in its own shard
HELD, OPEN = "WAITING_FOR_CONFIRMATION", ("NEW", "PENDING")
CUSTOM_STATUS = """<?php add_action('init', fn() => register_post_status('wc-shipped'));
add_filter('wc_order_statuses', fn($all) => $all + ['wc-shipped' => 'Shipped']);
add_filter('woocommerce_order_is_paid_statuses', fn($all) => [...$all, 'shipped']);
add_filter('woocommerce_email_classes', '__return_empty_array');  // emails would take most of the time"""
CREATE = """$order = wc_create_order(['created_via' => 'checkout']); $order->set_currency('PLN');
$order->set_payment_method('thems_payu'); $order->set_total(100); return $order->save();"""
START = """if ($order->needs_payment()) { $order->set_payment_method('thems_payu'); $order->save();
    try { (new Thems\\PayU\\Gateway())->process_payment($order->get_id()); } catch (Exception $told) {} }"""
REFUND = """$asked = ['order_id' => $order->get_id(), 'amount' => $value[0], 'refund_payment' => $value[1]];
return !is_wp_error(wc_create_refund($asked));"""
PAY_BACK = """foreach (Thems\\PayU\\Payments::of_order($given) as $one) { if ($one->problem) {
    Thems\\PayU\\Refunds::pay_back($one, $one->problem_units); return $one->problem_units; } }"""
CONFIGURE = "$name = 'woocommerce_thems_payu_settings'; update_option($name, $given + get_option($name));"
SHOWN = """global $wpdb; $order = wc_get_order($given); $order = $order && !$order->has_status('trash') ? $order : null;
$flags = $wpdb->get_col("SELECT problem FROM wp_thems_payu_payments WHERE problem <> '' AND order_id = $given");
return ['flags' => $flags, 'status' => $order?->get_status(), 'total' => round(100 * $order?->get_total()),
    'refunded' => round(100 * $order?->get_total_refunded()), 'is_paid' => $order?->is_paid(),
    'has_date' => (bool) $order?->get_date_paid(), 'transaction' => $order?->get_transaction_id(),
    'method' => $order?->get_payment_method()];"""
STATUSES = ["processing", "completed", "shipped"] * 2 + ["on-hold", "cancelled", "pending", "failed", "refunded"]
CALLS = ["POST .*/captures", "POST .*/refunds", "DELETE .*", "GET .*/refunds", "GET .*P01", "POST .*/orders"]
SETTINGS: list[dict[str, Any]] = [{"points_of_sale": []}, {"mode": "sandbox"}, {"enabled": "no"}, {}]
AMOUNTS = [10, 30, 40, 60, 100]
# The weight of each event. Hypothesis was tried, but it repeated short, harmless sequences at three seconds each.
EVENTS = {
    "start_payment": 3, "pay": 6, "pay_late": 2, "set_status": 6, "set_total": 2, "set_method": 1, "refund": 5,
    "delete_refund": 1, "pay_back": 2, "remove": 0.5, "restore": 2, "configure": 1, "advance_at_payu": 2,
    "refund_in_panel": 2, "end_refund": 3, "deliver": 5, "reconcile": 1, "audit": 3,
    "back_up": 2, "restore_database": 2,
}  # fmt: skip
STEPS = 20


class ImpossibleError(Exception):
    """The event cannot happen in this state."""


class History:
    """Random events for one order of 100 PLN. PayU's notifications arrive only when an event delivers them."""

    def __init__(self, shop: Shop, payu: PayU, restores: Restores, seed: int) -> None:
        self.shop, self.payu, self.pos = shop, payu, payu.points_of_sale["300749"]
        self.random, self.trace, self.seen = random.Random(seed), [f"seed {seed}"], Counter[str]()
        self.restores, self.backups = restores, [restores.back_up()]
        self.pages, self.confirmed, self.has_lost_site = set[str](), set[str](), False  # by PayU's order ID
        self.order_id, self.asked_back = shop.ask_quickly(CREATE), 0  # asked_back: what staff told PayU to refund
        self.highest_id = self.order_id
        self.pos.collects, self.pos.captures_partly = (
            self.choose([True, False, False]),
            self.choose([True, True, False]),
        )
        payu.notifies = False
        payu.unsent.clear()

    def run(self) -> None:
        self.repair()
        self.start_payment()
        opening = self.choose([[], ["pay"], ["pay", "deliver"], ["pay", "deliver", "set_status"], ["start_payment"]])
        for event in [*opening, *self.random.choices([*EVENTS], [*EVENTS.values()], k=STEPS), "audit"]:
            faulty = [call for call in CALLS if self.random.random() < (0.1 if "GET" in call else 0.4)]
            kinds = self.random.choices(["late", "lost", "broken", "broken", "refused"], k=len(faulty))
            self.payu.aimed[:] = [*zip(faulty, kinds, strict=True)] * self.random.randint(1, 2)
            self.trace.append(f"\n{event}")
            self.payu.asked.clear()
            aimed = {*self.payu.aimed}
            with suppress(ImpossibleError):
                getattr(self, event)()
            calls = [re.sub(r"/api.*(orders|P01)", "", call) for call in self.payu.asked]
            self.trace.append(f"calls {calls}, faults {aimed}" if calls else "")

    def choose(self, options: list[Any]) -> Any:
        if not options:
            raise ImpossibleError
        self.trace.append(repr(chosen := self.random.choice(options))[:60])
        return chosen

    def edit(self, code: str, value: Any = None) -> Any:
        """Run PHP on `$order`, unless it is gone."""
        load = "[$id, $value] = $given; $order = wc_get_order($id); if (!$order || $order->has_status('trash')) return;"
        return self.shop.ask_quickly(load + code, [self.order_id, value])

    def list_payments(self, *statuses: str) -> list[str]:
        ours = (one for one in self.payu.orders.values() if one["extOrderId"].startswith(f"{self.order_id}-"))
        return [one["orderId"] for one in ours if one["status"] in statuses]

    def list_known(self) -> set[str]:
        return {row["payu_id"] for row in self.restores.session.query("SELECT payu_id FROM wp_thems_payu_payments")}

    def list_refunds(self) -> list[tuple[str, dict[str, str]]]:
        return [(one, refund) for one in self.list_payments("COMPLETED") for refund in self.payu.refunds.get(one, [])]

    # The buyer

    def start_payment(self) -> None:
        self.edit(START)
        self.pages |= self.list_known()

    def pay(self, statuses: tuple[str, ...] = OPEN) -> str:
        """Pay any payment whose page the buyer has seen."""
        self.payu.pay(chosen := self.choose([one for one in self.list_payments(*statuses) if one in self.pages]))
        return str(chosen)

    def pay_late(self) -> None:
        """Let the bank complete a cancelled payment. The shop no longer polls it, so the notification must arrive."""
        chosen = self.pay(("CANCELED",))
        self.repair()
        assert self.payu.notify(chosen) in (200, 202)

    # Staff in the shop

    def set_status(self) -> None:
        code = "$order->update_status($value[0]); if ($value[1]) { $order->set_total($value[1]); $order->save(); }"
        self.edit(code, [self.choose(STATUSES), self.choose([None, None, None, 60, 150])])

    def set_total(self) -> None:
        self.edit("$order->set_total($value); $order->save();", self.choose([0, 60, 100, 100, 150]))

    def set_method(self) -> None:
        self.edit("$order->set_payment_method($value); $order->save();", self.choose(["cod", "thems_payu_blik"]))

    def refund(self) -> None:
        amount, through_payu = self.choose(AMOUNTS), self.choose([True, True, True, False])
        if self.edit(REFUND, [amount, through_payu]) and through_payu:
            self.asked_back += 100 * amount

    def delete_refund(self) -> None:
        self.edit("($order->get_refunds()[0] ?? null)?->delete(true);")

    def pay_back(self) -> None:
        self.asked_back += self.shop.ask_quickly(PAY_BACK, self.order_id) or 0

    def remove(self) -> None:
        self.edit("$order->delete($value);", self.choose([False, False, True]))

    def restore(self) -> None:
        self.shop.ask_quickly(
            "$o = wc_get_order($given); $o && $o->has_status('trash') && $o->untrash();", self.order_id
        )

    def configure(self) -> None:
        self.repair(self.choose(SETTINGS))

    def repair(self, except_for: dict[str, Any] | None = None) -> None:
        """End PayU's faults, and restore the settings."""
        self.payu.aimed.clear()
        right = {"points_of_sale": describe_keys(self.payu), "mode": "live", "enabled": "yes"}
        self.shop.ask_quickly(CONFIGURE, right | (except_for or {}))

    # PayU, and staff in its panel

    def advance_at_payu(self) -> None:
        """Let a payment expire or begin, or void or capture it in the panel."""
        one = self.choose(self.list_payments(HELD, *OPEN))
        onward = "COMPLETED" if self.payu.orders[one]["status"] == HELD else "PENDING"
        self.payu.become(one, self.choose([onward, "CANCELED"]))

    def refund_in_panel(self) -> None:
        one = self.choose(self.list_payments("COMPLETED"))
        if left := self.payu.captured[one] - self.payu.count_paid_back(one):
            self.payu.refund_in_panel(one, min(left, 100 * self.choose(AMOUNTS)))

    def end_refund(self) -> None:
        one, refund = self.choose([pair for pair in self.list_refunds() if pair[1]["status"] == "PENDING"])
        self.payu.end_refund(one, refund, self.choose(["FINALIZED", "CANCELED"]))

    def deliver(self) -> None:
        """Deliver any notification, in any order and any number of times."""
        one, body = self.choose(self.payu.unsent)
        answer = self.payu.deliver(one, body)
        assert answer in (200, 202, 403, 404, 422, 503)
        if answer == 200 and re.search(rf'"status": "(COMPLETED|{HELD})"', body.decode()):
            self.confirmed.add(one)

    def reconcile(self) -> None:
        self.shop.reconcile()

    # The operator

    def back_up(self) -> None:
        self.backups.append(self.restores.back_up())

    def restore_database(self) -> None:
        """Restore any backup, also one that an earlier restore has gone back behind. The site may be lost."""
        is_lost = self.choose([False, False, True])
        self.restores.restore(self.backups[self.choose([*range(len(self.backups))][-3:])], is_lost)
        self.has_lost_site |= is_lost
        self.seen["restores"] += 1
        new = self.shop.ask_quickly(CREATE)
        assert new > self.highest_id, f"an order number is used twice: {' '.join(self.trace)}"
        self.highest_id = new

    def resend(self) -> None:
        """PayU resends what was never answered with 200. Only after the loss of a site may the shop depend on that."""
        self.shop.ask_quickly("Thems\\PayU\\Restore::carry_over();")
        for one in {*self.list_payments("COMPLETED", HELD)} - self.confirmed - self.list_known():
            self.payu.notify(one)

    # The invariant

    def audit(self) -> None:
        """With the right keys and PayU at work, one run of reconciliation must make the order true, or flag it."""
        self.repair()
        if self.has_lost_site:
            self.resend()
        self.reconcile()
        shown, completed = self.shop.ask_quickly(SHOWN, self.order_id), self.list_payments("COMPLETED")
        paid_back = sum(map(self.payu.count_paid_back, completed))
        kept = sum(self.payu.captured[one] for one in completed) - paid_back
        is_ours = (shown["method"] or "").startswith("thems_payu") or shown["transaction"] in completed
        is_paid = is_ours and (shown["is_paid"] or (shown["status"] == "on-hold" and shown["has_date"]))
        owed = shown["total"] - shown["refunded"] if is_paid else 0
        agrees = kept == owed and (not kept or shown["refunded"] <= paid_back)
        story = f"{' '.join(self.trace)}\n{shown}, kept {kept}, paid back {paid_back}"
        self.seen.update(shown["flags"] or ["agrees, with money" if completed else "agrees, without money"])
        assert agrees or shown["flags"], f"not flagged: {story}"
        # PayU does not report a partial capture. If that is lost with the site, the shop assumes the full amount.
        is_partial = any(self.payu.captured[one] < int(self.payu.orders[one]["totalAmount"]) for one in completed)
        excused = {"capture", "capture-unknown", *(["gone"] if self.has_lost_site and is_partial else [])}
        assert not agrees or {*shown["flags"]} <= excused, f"a false alarm: {story}"
        if self.list_payments(HELD):
            is_refused = "capture" in shown["flags"] and not self.pos.captures_partly
            assert shown["status"] in ("on-hold", "pending") or is_refused, f"an authorisation hangs: {story}"
        from_shop = sum(int(refund["amount"]) for _, refund in self.list_refunds() if "extRefundId" in refund)
        assert from_shop <= self.asked_back, f"a refund was paid twice: {story}"


@pytest.mark.parametrize("batch", range(BATCHES))
def test_the_books_match_or_the_order_is_flagged(shop: Shop, payu: PayU, batch: int) -> None:
    plugin, seen = shop.home / "site" / "wp-content" / "mu-plugins" / "shipped.php", Counter[str]()
    plugin.parent.mkdir(exist_ok=True)
    plugin.write_text(CUSTOM_STATUS)
    first, failures = int(os.environ.get("THEMS_SEED") or (random.randrange(10**9) if WHOLE else 0)), []
    for seed in range(first + batch, first + count_examples(40), BATCHES):
        with restoring(shop) as restores:
            history = History(shop, payu, restores, seed)
            try:
                history.run()
            except AssertionError as error:
                failures.append(str(error))
        seen += history.seen
    plugin.unlink()
    history.pos.collects, history.pos.captures_partly = False, True
    print(f"audits: {dict(seen)}")
    assert not failures, "\n\n".join(sorted(failures, key=len)[:3])
    assert seen["agrees, with money"]
    assert seen["restores"]
    assert "PHP Fatal" not in shop.logs
