"""One shop and one fake PayU for the whole session, because they take seconds to start."""

import re
import shutil
from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, sync_playwright

from tests.payu import shops
from tests.payu.buyers import Buyer
from tests.payu.fake_payu import PayU, payu_server
from tests.payu.shops import Shop


@pytest.fixture(scope="session")
def _payu() -> Iterator[PayU]:
    with payu_server() as world:
        yield world


@pytest.fixture(scope="session")
def shop(_payu: PayU, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    """A shop that takes payments through PayU in three currencies."""
    with shops.shop(tmp_path_factory.mktemp("shop"), _payu) as made:
        yield made


@pytest.fixture
def payu(_payu: PayU) -> Iterator[PayU]:
    """The fake PayU, with no injected faults and no recorded requests. Every request must obey the field rules."""
    for recorded in (_payu.faults, _payu.aimed, _payu.asked, _payu.answers, _payu.violations, _payu.unsent):
        recorded.clear()
    _payu.notifies, _payu.is_down = True, False
    yield _payu
    while _payu.notifiers:
        _payu.notifiers.pop().join()
    assert not _payu.violations


@pytest.fixture
def buyer(shop: Shop) -> Buyer:
    return Buyer(shop)


@pytest.fixture
def in_zloty(shop: Shop) -> Iterator[None]:
    shop.ask_quickly("update_option('woocommerce_currency', 'PLN');")
    yield
    shop.ask_quickly("update_option('woocommerce_currency', 'EUR');")


@pytest.fixture
def page() -> Iterator[Page]:
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"), chromium_sandbox=False)
        context = browser.new_context(viewport={"width": 1100, "height": 1100})
        context.route(re.compile(r"^https?://(?!127\.0\.0\.1)"), lambda route: route.abort())
        context.set_default_timeout(120_000)
        yield context.new_page()
        browser.close()
