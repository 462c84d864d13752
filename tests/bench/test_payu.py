"""An order paid through PayU against cash on delivery: the shop's time, and the number of PayU requests."""

import time
from pathlib import Path
from statistics import median

import pytest

from tests.bench.bench_lab import Tell
from tests.payu.buyers import Buyer, payu_order
from tests.payu.fake_payu import payu_server
from tests.payu.shops import shop
from tests.support.woocommerce import WOOCOMMERCE

ROUNDS = 5
AIM_MORE_REQUESTS = 1
TOKEN = "POST /pl/standard/user/oauth/authorize"  # a token is valid for half a day


def order_s(buyer: Buyer, pays: str) -> tuple[float, str]:
    """Place an order; return the seconds it took and the redirect URL."""
    began = time.monotonic()
    address = buyer.order(pays=pays)
    return time.monotonic() - began, address


@pytest.mark.timeout(1200)
def test_an_order_through_payu(tmp_path: Path, tell: Tell) -> None:
    with payu_server() as payu, shop(tmp_path, payu) as made:
        payu.asked.clear()  # saving the settings fetched the token and the payment methods
        order_s(Buyer(made), "cod")  # PHP compiles the pages
        looker = Buyer(made)
        looker.fill_cart()
        for page in ("/", "/cart/", "/classic/" if WOOCOMMERCE else "/cart/"):
            looker.get(page)
        assert payu.asked == [], "PayU was called before any order"
        delivery, online = list[float](), list[float]()
        for _ in range(ROUNDS):
            delivery.append(order_s(Buyer(made), "cod")[0])
            buyer = Buyer(made)
            seconds, address = order_s(buyer, "payu")
            mine = payu_order(address)
            payu.pay(mine)
            began = time.monotonic()
            buyer.get(payu.orders[mine]["continueUrl"])
            online.append(seconds + time.monotonic() - began)
        asked, needed = len(payu.asked), ROUNDS
    shown = "WooCommerce" if WOOCOMMERCE else "the small shop"
    ratio = median(online) / median(delivery)
    tell(
        f"an order through PayU, in {shown}: {median(online):.2f} s = {ratio:.2f} × one paid on delivery; "
        f"{asked} requests to PayU for {ROUNDS} orders, where the protocol needs {needed}"
    )
    assert TOKEN not in payu.asked
    assert asked - needed <= AIM_MORE_REQUESTS
