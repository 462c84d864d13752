"""Shoppers in a real browser."""

import re

import pytest
from playwright.sync_api import Page

from tests.payu.buyers import product_id
from tests.payu.fake_payu import PayU
from tests.payu.orders import state
from tests.payu.shops import Shop
from tests.support.woocommerce import WOOCOMMERCE

WAY = "#radio-control-wc-payment-method-options-thems_payu"
PERSON = {"email": "ada@example.com", "given-name": "Ada", "family-name": "Buyer", "address-line1": "Main Street 1",
          "postal-code": "10115", "address-level2": "Berlin", "name": "Ada Buyer"}  # fmt: skip


def fill_in(page: Page) -> None:
    for use, value in PERSON.items():
        for entry in page.locator(f'input[autocomplete~="{use}"]:visible').all():
            entry.fill(value)


def go_to_payu(page: Page, shop: Shop) -> None:
    """Add a product to the cart and order it."""
    page.goto(shop.url, wait_until="commit")
    page.locator(".add_to_cart_button").first.click()
    if WOOCOMMERCE:
        page.locator("a.added_to_cart").first.wait_for()
        page.goto(f"{shop.url}/checkout/", wait_until="commit")
        page.locator(WAY).wait_for()
        page.get_by_label("Country/Region").first.select_option("DE")
    page.locator('input[autocomplete~="email"]').first.wait_for()
    fill_in(page)
    if WOOCOMMERCE:
        page.locator(WAY).check()
        page.locator(".wc-block-components-checkout-place-order-button").click()
    else:
        page.get_by_label("Pay online").check()
        page.get_by_role("button", name="Order now").click()
    page.wait_for_url(re.compile("/pay/"))


def test_a_shopper_can_pay_after_cancelling(shop: Shop, payu: PayU, page: Page) -> None:
    go_to_payu(page, shop)
    page.get_by_role("button", name="Leave").click()
    page.get_by_text("You have not paid").wait_for()
    if WOOCOMMERCE:
        page.locator("#payment_method_thems_payu").check()
        page.locator("#place_order").click()
        page.wait_for_url(re.compile("/pay/"))
    else:
        go_to_payu(page, shop)
    order = payu.newest()
    before = state(shop, order)
    page.get_by_role("button", name="Pay").click()
    page.get_by_text("Thank you").first.wait_for()
    assert state(shop, order) == before.paid()


@pytest.mark.woocommerce
@pytest.mark.usefixtures("in_zloty")
@pytest.mark.parametrize("checkout", ["checkout", "classic"])
def test_a_shopper_chooses_a_bank(shop: Shop, payu: PayU, page: Page, checkout: str) -> None:
    page.goto(f"{shop.url}/?add-to-cart={product_id(shop.url, 'bag')}", wait_until="commit")
    page.goto(f"{shop.url}/{checkout}/", wait_until="commit")
    page.get_by_text("Online bank transfer").first.wait_for()
    page.locator('select[id*="country"]').first.select_option("DE", force=True)
    fill_in(page)
    page.get_by_text("Online bank transfer").first.click()
    page.get_by_label("PKO BP").check()
    assert not page.get_by_text("Apple Pay").first.is_visible(), "Chromium does not have it"
    page.locator("#place_order, .wc-block-components-checkout-place-order-button").click()
    page.wait_for_url(re.compile("/pay/"))
    assert payu.newest()["payMethods"]["payMethod"]["value"] == "p"
