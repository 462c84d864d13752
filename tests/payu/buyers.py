"""Buyers without a browser: they put something into the cart, order it, and are sent to PayU."""

from dataclasses import dataclass, field
from functools import cache
from urllib.parse import parse_qs, urljoin, urlsplit

import requests

from tests.payu.shops import WOOCOMMERCE, Shop, found

ADDRESS = {
    "billing_first_name": "Ada", "billing_last_name": "Buyer", "billing_email": "ada@example.com",
    "billing_phone": "+49 30 1234567", "billing_address_1": "Main Street 1", "billing_city": "Berlin",
    "billing_postcode": "10115", "billing_country": "DE",
}  # fmt: skip


@dataclass
class Buyer:
    """One buyer with cookies. `product` is the name that the sample products have in addresses."""

    shop: Shop
    session: requests.Session = field(default_factory=requests.Session)

    def get(self, url: str) -> str:
        """Open a page of the shop."""
        return self.session.get(urljoin(self.shop.url, url), timeout=120).text

    def order(self, product: str = "scarf", pays: str = "payu") -> str:
        """Order something. Return the address that the buyer is sent to."""
        return (self._order_in_woocommerce if WOOCOMMERCE else self._order_in_small_shop)(product, pays)

    def fill_cart(self, product: str = "scarf") -> None:
        """Put something into the cart."""
        if WOOCOMMERCE:
            self.get(f"/?add-to-cart={product_id(self.shop.url, product)}")
        else:
            self.session.post(f"{self.shop.url}/", {"thems": "add", "product": product}, timeout=120)

    def checkout(self, pays: str = "thems_payu") -> dict[str, str]:
        """Press "Place order" in WooCommerce's classic checkout. Return what the page's program is told."""
        page = self.get("/classic/")
        nonce = found(r'name="woocommerce-process-checkout-nonce" value="(\w+)"', page)
        form = {**ADDRESS, "payment_method": pays, "woocommerce-process-checkout-nonce": nonce}
        answer = self.session.post(f"{self.shop.url}/?wc-ajax=checkout", form, timeout=120)
        return dict(answer.json())

    def fail_to_order(self) -> str:
        """Try to order something. Return what the shop says about it."""
        self.fill_cart()
        if WOOCOMMERCE:
            return self.checkout()["messages"]
        return self.get(self._press("payu"))

    def cart(self) -> str:
        """Return what the page with the cart shows."""
        return self.get("/cart/").lower()

    def _order_in_woocommerce(self, product: str, pays: str) -> str:
        self.fill_cart(product)
        told = self.checkout({"payu": "thems_payu"}.get(pays, pays))
        assert told["result"] == "success", told
        return told["redirect"]

    def _order_in_small_shop(self, product: str, pays: str) -> str:
        self.fill_cart(product)
        return self._press(pays)

    def _press(self, pays: str) -> str:
        token = found(r'name="token" value="(\w+)"', self.get("/cart/"))
        form = {"thems": "order", pays: "thems_payu", "name": "Ada Buyer", "email": "ada@example.com", "token": token}
        return self.session.post(f"{self.shop.url}/", form, timeout=120, allow_redirects=False).headers["Location"]


@cache
def product_id(url: str, sku: str) -> int:
    """Return WooCommerce's number of a product."""
    (product,) = requests.get(f"{url}/index.php?rest_route=/wc/store/v1/products&sku={sku}", timeout=120).json()
    return int(product["id"])


def payu_order(address: str) -> str:
    """Return PayU's number of the order that its page is about."""
    return parse_qs(urlsplit(address).query)["orderId"][0]
