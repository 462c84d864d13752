"""Scaling runs on the database tier are killed and repeated while orders are written. No order may be lost.

One test kills once per kind of step; the other kills after every step of every VM.
"""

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


def kill_both_ways(shop: DatabaseShop, every_step: bool, at_least: int) -> None:
    """Scale out and back in under writes, killing the runs. Each direction must have `at_least` kill points."""
    shop.forget_backups()
    with writing(shop.layout) as orders:
        for way, (command, members) in WAYS.items():
            steps = kill_in_turn(lambda kill, command=command: shop.start(*command, on_step=kill), every_step)
            words = sorted({f"{action} {target}" if every_step else action for action, target in steps})
            assert len(words) >= at_least, f"{way}: killed only after {words}"
            expect_sound(shop, orders, members)
            print(f"{way}: killed after {len(words)}: {', '.join(words)}")
    print(f"{len(orders.acknowledged)} orders, {len(orders.refused)} refused, {orders.longest_gap_s:.2f} s")
    assert not orders.refused, orders.refused[:3]


def test_runs_killed_after_every_kind_of_step_in_turn_lose_no_order(shop: DatabaseShop) -> None:
    kill_both_ways(shop, every_step=False, at_least=8)


def test_runs_killed_after_every_single_step_in_turn_lose_no_order(shop: DatabaseShop) -> None:
    kill_both_ways(shop, every_step=True, at_least=12)
