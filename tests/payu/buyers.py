"""Shoppers without a browser: they fill the cart, order, and are redirected to PayU."""

from dataclasses import dataclass, field
from functools import cache
from urllib.parse import parse_qs, urljoin, urlsplit

import requests

from tests.payu.shops import Shop, found
from tests.support.woocommerce import WOOCOMMERCE

ADDRESS = {
    "billing_first_name": "Ada", "billing_last_name": "Buyer", "billing_email": "ada@example.com",
    "billing_phone": "+49 30 1234567", "billing_address_1": "Main Street 1", "billing_city": "Berlin",
    "billing_postcode": "10115", "billing_country": "DE",
}  # fmt: skip


@dataclass
class Buyer:
    """A shopper with a cookie session. `product` arguments are slugs of the sample products."""

    shop: Shop
    session: requests.Session = field(default_factory=requests.Session)

    def get(self, url: str) -> str:
        """Return the HTML of a shop page."""
        return self.session.get(urljoin(self.shop.url, url), timeout=120).text

    def order(self, product: str = "scarf", pays: str = "payu") -> str:
        """Place an order and return the URL that the shopper is redirected to."""
        return (self._order_in_woocommerce if WOOCOMMERCE else self._order_in_small_shop)(product, pays)

    def fill_cart(self, product: str = "scarf") -> None:
        """Add a product to the cart."""
        if WOOCOMMERCE:
            self.get(f"/?add-to-cart={product_id(self.shop.url, product)}")
        else:
            self.session.post(f"{self.shop.url}/", {"thems": "add", "product": product}, timeout=120)

    def checkout(self, pays: str = "thems_payu") -> dict[str, str]:
        """Submit WooCommerce's classic checkout and return its JSON response."""
        page = self.get("/classic/")
        nonce = found(r'name="woocommerce-process-checkout-nonce" value="(\w+)"', page)
        form = {**ADDRESS, "payment_method": pays, "woocommerce-process-checkout-nonce": nonce}
        answer = self.session.post(f"{self.shop.url}/?wc-ajax=checkout", form, timeout=120)
        return dict(answer.json())

    def fail_to_order(self) -> str:
        """Place an order that is expected to fail and return the shop's message."""
        self.fill_cart()
        if WOOCOMMERCE:
            return self.checkout()["messages"]
        return self.get(self._press("payu"))

    def cart(self) -> str:
        """Return the HTML of the cart page, in lower case."""
        return self.get("/cart/").lower()

    def _order_in_woocommerce(self, product: str, pays: str) -> str:
        self.fill_cart(product)
        result = self.checkout({"payu": "thems_payu"}.get(pays, pays))
        assert result["result"] == "success", result
        return result["redirect"]

    def _order_in_small_shop(self, product: str, pays: str) -> str:
        self.fill_cart(product)
        return self._press(pays)

    def _press(self, pays: str) -> str:
        token = found(r'name="token" value="(\w+)"', self.get("/cart/"))
        form = {"thems": "order", pays: "thems_payu", "name": "Ada Buyer", "email": "ada@example.com", "token": token}
        return self.session.post(f"{self.shop.url}/", form, timeout=120, allow_redirects=False).headers["Location"]


@cache
def product_id(url: str, sku: str) -> int:
    """Return WooCommerce's ID of a product."""
    (product,) = requests.get(f"{url}/index.php?rest_route=/wc/store/v1/products&sku={sku}", timeout=120).json()
    return int(product["id"])


def payu_order(address: str) -> str:
    """Return PayU's order ID from the URL of its payment page."""
    return parse_qs(urlsplit(address).query)["orderId"][0]
