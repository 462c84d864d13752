"""A database node is partitioned from the network while orders are written."""

import json

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import find_writer, writing
from tests.lab.turns import in_turn
from tests.support.sampling import sample
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.timeout(900)]


@in_turn("a member is cut off")
@pytest.mark.parametrize("who", sample(["writer", "reader"], 1))
def test_a_partitioned_member_loses_no_order_closes_the_gates_and_rejoins(shop: DatabaseShop, who: str) -> None:
    writer = find_writer(shop.layout)
    cut = next(vm for vm in shop.tier("db") if (vm.name == writer) is (who == "writer"))

    def well() -> bool:
        return shop.start("galera-health").wait().code == 0

    with writing(shop.layout) as orders:
        shop.fault(do="cut", vm=cut.vmid, cut=True)
        orders.wait_for_more()
        told = json.loads(shop.run("galera-health", "--json", exit_code=4).output)
        assert cut.name in {refusal["subject"] for refusal in told["refusals"]}, told["refusals"]
        shop.fault(do="cut", vm=cut.vmid, cut=False)
        eventually(well, f"{cut.name} does not come back", 90)
        orders.wait_for_more()
    print(f"{who} cut off: {orders.longest_gap_s:.2f} s without an acknowledged order, {len(orders.refused)} refused")
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)
