"""Scaling runs on the database tier are killed and repeated while orders are written. No order may be lost."""

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import Orders, writing
from tests.lab.shop import kill_in_turn, later

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]

THREE, FIVE = 3, 5
UP = ("scale", "--tier", "db=5", "--event", "test", "--until", later(4), "--yes")
DOWN = ("scale", "--end", "test", "--yes")
WAYS = {"up": (UP, FIVE), "down": (DOWN, THREE)}


def expect_sound(shop: DatabaseShop, orders: Orders, members: int) -> None:
    """Assert that the cluster is healthy with `members` members, each of which has all orders."""
    assert len(shop.members()) == len(shop.tier("db")) == members
    shop.health()
    orders.wait_for_more()
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)


def test_runs_killed_after_every_single_step_in_turn_lose_no_order(shop: DatabaseShop) -> None:
    shop.forget_backups()
    with writing(shop.layout) as orders:
        for way, (command, members) in WAYS.items():
            steps = kill_in_turn(lambda kill, command=command: shop.start(*command, on_step=kill), every_step=True)
            words = sorted(f"{action} {target}" for action, target in steps)
            assert len(words) >= 12, f"{way}: killed only after {words}"
            assert len({action for action, _ in steps}) >= 8, f"{way}: killed only after {words}"
            expect_sound(shop, orders, members)
            print(f"{way}: killed after {len(words)}: {', '.join(words)}")
    print(f"{len(orders.acknowledged)} orders, {len(orders.refused)} refused, {orders.longest_gap_s:.2f} s")
    assert not orders.refused, orders.refused[:3]
