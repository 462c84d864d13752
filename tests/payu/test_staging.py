"""The staging test of a release pays an order through the fake PayU that the release contains."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.payu.shops import RESOURCES, Shop
from thems_jobs.clients import browser

FAKE_PAYU = RESOURCES / "release" / "wp-content" / "mu-plugins" / "thems-trial" / "payu.php"
# The shop blocks all of WordPress' own requests, as with WP_HTTP_BLOCK_EXTERNAL.
TRIAL = """<?php putenv('THEMS_TRIAL_AT={at}'); require '{fake}';
add_filter('pre_http_request', fn($response) => $response ?: new WP_Error('blocked'), PHP_INT_MAX);"""
BROKEN = "add_filter('woocommerce_payment_complete', 'noSuchFunction'); add_filter('pre_wp_mail', 'noSuchFunction');"


@pytest.fixture
def trial(shop: Shop) -> Iterator[Path]:
    """Put the shop in staging mode. Yield the must-use plugin that does so."""
    config, plugin = (
        shop.home / "site" / "wp-config.php",
        shop.home / "site" / "wp-content" / "mu-plugins" / "trial.php",
    )
    before = config.read_text()
    config.write_text(before.replace("'THEMS_PAYU_URL'", "'ANOTHER_URL'"))
    plugin.parent.mkdir(exist_ok=True)
    plugin.write_text(TRIAL.format(at=shop.machines[1][7:], fake=FAKE_PAYU))
    yield plugin
    plugin.unlink()
    plugin.with_name("broken.php").unlink(missing_ok=True)
    config.write_text(before)


def test_a_payment_through_payu_is_tested(shop: Shop, trial: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def faults() -> list[str]:
        with browser.open_browser(shop.url, shop.machines[1], shop.machines[1]) as visitor:
            return [fault for fault in visitor.place_order(by_payu=True).faults if "the test order failed" in fault]

    monkeypatch.setattr(browser, "STEP_MS", 90_000.0)
    assert faults() == []
    assert (shop.payments()[-1]["status"], shop.payments()[-1]["settled"]) == ("COMPLETED", "1")
    trial.with_name("broken.php").write_text(f"<?php {BROKEN}")  # OPcache may not see an edit for two seconds
    monkeypatch.setattr(browser, "STEP_MS", 5_000.0)
    assert faults(), "a plugin that breaks payments must be detected"


# As if another request of the page had saved the session while the first order is sent.
OVERLAP = """<?php add_action('woocommerce_load_cart_from_session', function () {
    global $wpdb;
    $is_order = $_SERVER['REQUEST_METHOD'] === 'POST' && !isset($_SERVER['HTTP_X_HTTP_METHOD_OVERRIDE']);
    if ($is_order && str_contains(urldecode($_SERVER['REQUEST_URI']), 'v1/checkout') && add_option('overlapped')) {
        $session = serialize(['saved' => microtime()] + WC()->session->get_session_data());
        $key = ['session_key' => WC()->session->get_customer_id()];
        $wpdb->update("{$wpdb->prefix}woocommerce_sessions", ['session_value' => $session], $key);
    }
});"""


@pytest.mark.woocommerce
def test_overlapping_requests_of_the_checkout_page_fail_no_test_order(shop: Shop, trial: Path) -> None:
    trial.with_name("broken.php").write_text(OVERLAP)
    with browser.open_browser(shop.url, shop.machines[1], shop.machines[1]) as visitor:
        faults = visitor.place_order(by_payu=True).faults
    assert shop.ask("return delete_option('overlapped');")
    assert not [fault for fault in faults if "checkout" in fault or browser.NO_ORDER in fault]


VARIABLE = """$all = wc_get_products(['limit' => -1, 'status' => ['publish', 'draft'], 'type' => 'simple']);
foreach ($all as $one) { $one->set_status($given ? 'draft' : 'publish'); $one->save(); }
if (!$given) { return wc_get_products(['type' => 'variable'])[0]->delete(true); }
$size = new WC_Product_Attribute(); $size->set_name('size'); $size->set_options(['S', 'M']); $size->set_variation(true);
$dress = new WC_Product_Variable(); $dress->set_props(['name' => 'Dress', 'attributes' => [$size]]);
$medium = new WC_Product_Variation();
$medium->set_props(['parent_id' => $dress->save(), 'attributes' => ['size' => 'M'], 'regular_price' => 9]);
$medium->save();"""


@pytest.mark.woocommerce
def test_the_test_order_buys_a_variation_if_the_shop_has_nothing_else(shop: Shop) -> None:
    shop.ask(VARIABLE, True)
    try:
        with browser.open_browser(shop.url, shop.machines[1], shop.machines[1]) as visitor:
            assert not [fault for fault in visitor.place_order().faults if browser.NO_ORDER in fault]
    finally:
        shop.ask(VARIABLE, False)
