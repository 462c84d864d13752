"""`provision --replace` under traffic."""

import json

import pytest

from tests.lab.shop import BALANCERS, Shop, Visitors
from tests.lab.turns import in_turn

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]


@pytest.mark.nightly
def test_a_web_server_is_replaced_under_load_and_no_request_fails(shop: Shop) -> None:
    visitors = Visitors.enter(shop, count=20, slow=2)
    try:
        run = shop.run("provision", "--replace", "shop-web-2", "--yes")
        shop.expect_settled(web=2)
    finally:
        saw = visitors.leave()
    assert saw["failed"] == 0, json.dumps(saw["failure_samples"], indent=1)
    assert saw["requests"] > 100
    assert shop.vm("shop-web-2") is None, "it was not replaced"
    assert run.report["outcome"] == "ok"
    kinds = [(change["kind"], change["machine"]) for change in run.report["plan"]["changes"]]
    assert ("create", "shop-web-3") in kinds
    assert ("remove", "shop-web-2") in kinds
    serve = run.steps.index(("serve", "shop-web-3"))
    assert serve < run.steps.index(("drain", "shop-web-2")), "capacity was lost on the way"


@in_turn("a balancer is replaced")
def test_the_load_balancer_that_holds_the_vip_is_replaced_and_no_request_fails(shop: Shop) -> None:
    """Slow requests overlap, so the VIP moves while some are in flight. All clients use keep-alive."""
    balancers = shop.tier("balancer")
    holder = next(vm for vm in balancers if shop.table(vm)["holds"])
    visitors = Visitors.enter(shop, count=20, slow=4)
    try:
        shop.run("provision", "--replace", holder.name, "--yes")
        shop.expect_settled(web=2)
    finally:
        saw = visitors.leave()
    assert saw["failed"] == 0, json.dumps(saw["failure_samples"], indent=1)
    assert saw["requests"] > 100
    assert shop.vm(holder.name) is None, "it was not replaced"
    assert len(shop.tier("balancer")) == len(BALANCERS)
