"""Sales for the daily report, from the small shop or from WooCommerce. HPOS=no selects its legacy order storage."""

import time

from tests.payu.buyers import Buyer, payu_order
from tests.payu.fake_payu import PayU
from tests.payu.shops import Shop
from tests.payu.test_woocommerce import run_web_script


def test_best_sellers_are_listed_by_the_items_ordered_in_the_span(shop: Shop, payu: PayU, buyer: Buyer) -> None:
    now = int(time.time())
    spans = [[now - 86_400, now + 86_400], [now - 172_800, now - 86_400]]
    before = run_web_script(shop, "sales.php", {"spans": spans, "paths": []})
    buyer.fill_cart("hat")
    buyer.fill_cart("hat")
    payu.pay(payu_order(buyer.order("bag")))
    after = run_web_script(shop, "sales.php", {"spans": spans, "paths": []})
    then, sold = ({product["title"]: product["sold"] for product in one["best"]} for one in (before, after))
    more = {title: count - then.get(title, 0) for title, count in sold.items() if count != then.get(title)}
    assert more == {"Felt hat, burgundy": 2, "Leather bag, cognac": 1}
    assert [*sold.values()] == sorted(sold.values(), reverse=True)
    assert after["spans"][0]["orders"] == before["spans"][0]["orders"] + 1
    assert after["spans"][0]["turnover"] == before["spans"][0]["turnover"] + 2 * 69 + 219
    assert run_web_script(shop, "sales.php", {"spans": spans[1:], "paths": []})["best"] == []
