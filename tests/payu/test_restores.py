"""After a restore, the books match the world: PayU's money, the order numbers and the scheduled actions."""

import html
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page

from tests.payu.fake_payu import PayU
from tests.payu.orders import make_order, number
from tests.payu.restores import Restores, restoring
from tests.payu.shops import Shop, found
from tests.payu.test_woocommerce import become, notes, problems, status
from thems_jobs.clients.mysql.carry_over import ShopDatabase

woocommerce = pytest.mark.woocommerce
PAY_AGAIN = "WC()->payment_gateways()->payment_gateways()['thems_payu']->process_payment($given);"
SCHEDULE = """wp_schedule_single_event(time() - 5, 'acme_export', [7]);
wp_schedule_single_event(time() + 900, 'acme_later');
wp_schedule_single_event(time() - 5, 'publish_future_post', [0]);"""


@pytest.fixture
def restores(shop: Shop) -> Iterator[Restores]:
    with restoring(shop) as made:
        yield made


@pytest.mark.parametrize("is_lost", [False, True], ids=["readable", "lost"])
def test_no_order_number_is_used_twice(shop: Shop, payu: PayU, restores: Restores, is_lost: bool) -> None:
    backup, used = restores.back_up(), list[int]()
    for _ in range(3):
        used.append(number(payu.orders[make_order(shop, payu)]))
        restores.restore(backup, is_lost)
    assert used == sorted(set(used))


def test_the_payment_of_a_lost_order_is_flagged_without_a_notification(
    shop: Shop, payu: PayU, restores: Restores
) -> None:
    backup = restores.back_up()
    payu.pay(mine := make_order(shop, payu))
    restores.restore(backup)
    result = restores.reconcile()
    assert problems(shop, payu.orders[mine]) == ["gone"]
    assert (result["flagged"] >= 1, result["unchecked"]) == (True, 0)


@woocommerce
def test_many_lost_payments_do_not_fill_wp_admin(shop: Shop, payu: PayU, restores: Restores, page: Page) -> None:
    backup = restores.back_up()
    lost = [make_order(shop, payu) for _ in range(5)]
    for one in lost:
        payu.pay(one)
    restores.restore(backup)
    restores.reconcile()
    cookies = shop.administrator().cookies
    page.context.add_cookies([{"name": one.name, "value": one.value or "", "url": shop.url} for one in cookies])
    page.goto(f"{shop.url}/wp-admin/")
    assert page.locator(".notice p:visible", has_text="(PayU: ").count() == 3
    page.get_by_text("More PayU payments need manual review").click()
    assert all(page.locator(".notice p:visible", has_text=one).count() == 1 for one in lost)


def test_payu_keeps_the_only_trace_of_a_payment_that_is_lost_with_the_site(
    shop: Shop, payu: PayU, restores: Restores
) -> None:
    backup = restores.back_up()
    payu.pay(mine := make_order(shop, payu))
    assert payu.answers == [202], "PayU must send it again"
    restores.restore(backup, is_lost=True)
    payu.notify(mine)
    assert problems(shop, payu.orders[mine]) == ["gone"]
    restores.session.query("UPDATE wp_thems_payu_payments SET created_at = created_at - 600 WHERE payu_id = %s", [mine])
    assert payu.notify(mine) == 200


def test_an_unknown_payment_never_pays_another_buyers_order(shop: Shop, payu: PayU, restores: Restores) -> None:
    """The database was restored by other means, and the order ID is in use again."""
    order = payu.orders[make_order(shop, payu)]
    restores.session.query("DELETE FROM wp_thems_payu_payments WHERE payu_id = %s", [order["orderId"]])
    payu.pay(order["orderId"])
    (row,) = (row for row in shop.payments() if row["payu_id"] == order["orderId"])
    assert (row["problem"], int(row["order_id"]) == number(order)) == ("gone", False)


def test_a_restore_says_if_payu_could_not_be_asked(shop: Shop, payu: PayU, restores: Restores) -> None:
    backup = restores.back_up()
    payu.pay(mine := make_order(shop, payu))
    restores.restore(backup)
    payu.is_down = True
    assert restores.reconcile()["unchecked"] >= 1
    staff, notice = shop.administrator(), "not reconciled with PayU yet"
    assert notice in staff.get(f"{shop.url}/wp-admin/", timeout=120).text
    payu.is_down = False
    restores.session.execute("UPDATE wp_thems_payu_payments SET ask_at = 0 WHERE asked_at = 1")  # a minute later
    shop.ask("do_action('thems_payu_reconcile');")
    assert notice not in staff.get(f"{shop.url}/wp-admin/", timeout=120).text
    assert problems(shop, payu.orders[mine]) == ["gone"]


def test_a_second_restore_keeps_what_the_first_has_not_reconciled(shop: Shop, payu: PayU, restores: Restores) -> None:
    backup = restores.back_up()
    payu.pay(mine := make_order(shop, payu))
    restores.restore(backup)
    restores.journal.clear()  # it is older than the next backup
    restores.restore(restores.back_up())
    restores.reconcile()
    assert problems(shop, payu.orders[mine]) == ["gone"]
    assert ShopDatabase(restores.session, "shop").is_prepared("cluster-1"), "PHP has rewritten the marker"


def test_one_time_events_that_may_have_run_are_held_until_staff_decide(shop: Shop, restores: Restores) -> None:
    shop.ask(SCHEDULE)
    restores.restore(restores.back_up(), closes=True)
    assert restores.session.query("SELECT 1 FROM wp_options WHERE option_name = 'thems_events'"), "WP-Cron is locked"
    result = restores.hold()
    assert {"acme_export", "acme_later", "publish_future_post"} & result["held"].keys() == {"acme_export"}
    assert restores.hold() == result
    assert not restores.session.query("SELECT 1 FROM wp_options WHERE option_name = 'thems_events'")
    due_at = "return wp_next_scheduled('acme_export', [7]);"
    assert shop.ask(due_at) > time.time()
    staff = shop.administrator()
    page = staff.get(f"{shop.url}/wp-admin/", timeout=120).text
    staff.get(html.unescape(found(r'href="([^"]*choice=run[^"]*acme_export[^"]*)"', page)), timeout=120)
    assert 0 < shop.ask(due_at) <= time.time()


@woocommerce
def test_action_scheduler_repeats_only_what_is_harmless(shop: Shop, restores: Restores) -> None:
    shop.ask("""as_schedule_single_action(time() - 5, 'acme_ship'); as_enqueue_async_action('acme_ship', [2]);
        as_schedule_recurring_action(time() - 5, 600, 'acme_poll');
        as_schedule_single_action(time() + 900, 'acme_soon');
        as_schedule_single_action(time() - 5, 'wc_product_end_scheduled_sale', [0]);""")
    restores.restore(restores.back_up())
    held = restores.hold()["held"]
    assert held["acme_ship"] == 2
    assert not held.keys() & {"acme_poll", "acme_soon", "wc_product_end_scheduled_sale"}
    staff = shop.administrator()
    page = staff.get(f"{shop.url}/wp-admin/", timeout=120).text
    staff.get(html.unescape(found(r'href="([^"]*choice=cancel[^"]*acme_ship[^"]*)"', page)), timeout=120)
    assert shop.ask("return [as_has_scheduled_action('acme_ship'), as_has_scheduled_action('acme_soon')];") == [0, 1]


@woocommerce
@pytest.mark.parametrize("is_lost", [False, True], ids=["readable", "lost"])
def test_a_second_attempt_still_pays_its_order(shop: Shop, payu: PayU, restores: Restores, is_lost: bool) -> None:
    order, backup = payu.orders[make_order(shop, payu)], restores.back_up()
    shop.ask(PAY_AGAIN, number(order))
    payu.pay(second := payu.newest()["orderId"])
    restores.restore(backup, is_lost)
    restores.reconcile()
    if is_lost:
        payu.notify(second)
    assert (status(shop, order), problems(shop, order)) == ("processing", [])


@woocommerce
def test_refunds_return_at_once_and_orders_that_were_set_back_are_marked(
    shop: Shop, payu: PayU, restores: Restores
) -> None:
    refunded, shipped = (payu.orders[make_order(shop, payu)] for _ in range(2))
    for order in (refunded, shipped):
        payu.pay(order["orderId"])
    backup = restores.back_up()
    shop.ask("wc_create_refund(['order_id' => $given, 'amount' => 59, 'refund_payment' => true]);", number(refunded))
    become(shop, shipped, "completed")
    restores.restore(backup)
    for _ in range(2):
        assert restores.reconcile()["set_back"] >= 2
    assert (status(shop, refunded), status(shop, shipped)) == ("refunded", "processing")
    assert notes(shop, shipped).count("Its status was &quot;Completed&quot;") == 1
    restores.restore(restores.back_up())  # the marks outlast a second restore
    staff, orders = shop.administrator(), f"{shop.url}/wp-admin/edit.php?post_type=shop_order"
    page = staff.get(orders, timeout=120).text
    assert f"#{number(shipped)}</a> (was Completed)" in page
    assert f"#{number(refunded)}</a> (same status as before)" in page
    assert f"#{number(shipped)} [SET BACK] Ada" in page
    staff.get(html.unescape(found(r'href="([^"]*thems_restored[^"]*choice=done[^"]*)"', page)), timeout=120)
    assert "[SET BACK]" not in staff.get(orders, timeout=120).text
