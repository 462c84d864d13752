"""The trial of a new release pays an order through the stand-in for PayU that the release brings."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.payu.shops import RESOURCES, Shop
from thems_jobs.clients import browser

STAND_IN = RESOURCES / "release" / "wp-content" / "mu-plugins" / "thems-trial" / "payu.php"
TRIAL = """<?php putenv('THEMS_TRIAL_AT={at}'); require '{stand_in}';"""
BROKEN = "add_filter('woocommerce_payment_complete', 'nobodyWroteThis'); add_filter('pre_wp_mail', 'nobodyWroteThis');"


@pytest.fixture
def trial(shop: Shop) -> Iterator[Path]:
    """The shop is a release on trial. Give the file that makes it one."""
    config, plugin = (
        shop.home / "site" / "wp-config.php",
        shop.home / "site" / "wp-content" / "mu-plugins" / "trial.php",
    )
    before = config.read_text()
    config.write_text(before.replace("'THEMS_PAYU_URL'", "'ANOTHER_URL'"))
    plugin.parent.mkdir(exist_ok=True)
    plugin.write_text(TRIAL.format(at=shop.machines[1][7:], stand_in=STAND_IN))
    yield plugin
    plugin.unlink()
    config.write_text(before)


def test_a_payment_through_payu_is_tried(shop: Shop, trial: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def faults() -> list[str]:
        with browser.open_browser(shop.url, shop.machines[1], shop.machines[1]) as visitor:
            return [fault for fault in visitor.place_order(by_payu=True).faults if "the test order failed" in fault]

    monkeypatch.setattr(browser, "STEP_MS", 90_000.0)
    assert faults() == []
    assert (shop.payments()[-1]["status"], shop.payments()[-1]["settled"]) == ("COMPLETED", "1")
    trial.write_text(trial.read_text() + BROKEN)
    monkeypatch.setattr(browser, "STEP_MS", 5_000.0)
    assert faults(), "a plugin that breaks payments is found"
