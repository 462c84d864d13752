"""Scaling web servers and database nodes out and back in, in one plan, while orders are written."""

import hashlib
import json
import signal

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import writing
from tests.lab.shop import kill_when, later
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]


def test_an_event_scales_database_and_web_in_one_plan_and_no_order_is_lost(shop: DatabaseShop) -> None:
    with writing(shop.layout) as orders:
        up = shop.run("scale", "--tier", "db=5", "--tier", "web=3", "--event", "test", "--until", later(4), "--yes")
        assert len(shop.members()) == 5
        assert up.steps.index(("serve", "shop-db-5")) < up.steps.index(("add-backend", "shop-web-3"))
        down = shop.run("scale", "--end", "test", "--yes")
        assert shop.members() == ["shop-db-1", "shop-db-2", "shop-db-3"]
    (copy,) = [target for action, target in down.steps if action == "backup"]
    assert copy in shop.members()
    assert copy != "shop-db-1", "the backup was taken from the writer"
    expect_backup(shop, copy)
    first = min(down.steps.index(step) for step in down.steps if step[0] == "leave")
    assert down.steps.index(("backup", copy)) < first
    leaves = [step for step in down.steps if step[0] == "leave"]
    assert len(leaves) == 2
    assert down.steps.index(("destroy", leaves[0][1])) < down.steps.index(("drain", leaves[1][1]))
    print(f"3 → 5 → 3: {len(orders.acknowledged)} orders, {len(orders.refused)} refused, {orders.longest_gap_s:.2f} s")
    assert not orders.refused, orders.refused[:3]
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)
    shop.health()


def test_two_standby_databases_rejoin_by_ist(shop: DatabaseShop) -> None:
    platform = shop.with_ready(db=2)
    shop.run("warm-pool", "--yes", platform=platform)
    with writing(shop.layout) as orders:
        up = shop.run("scale", "--tier", "db=5", "--event", "test", "--until", later(4), "--yes", platform=platform)
    assert [action for action, _ in up.steps if action in ("clone", "join")] == ["join"] * 2
    assert not orders.refused, orders.refused[:3]
    for vm in [vm for vm in shop.tier("db") if ("join", vm.name) in up.steps]:
        orders.expect_all_at(vm)
        assert "Receiving IST:" in shop.ssh(vm, "sudo journalctl --boot --unit mariadb")
        upgraded_at = shop.ssh(vm, "sudo find /var/lib/mysql/mariadb_upgrade_info -size +0 -printf %T@")
        assert float(upgraded_at) < orders.run, "the system tables were upgraded during the scale-out"
    shop.run("scale", "--end", "test", "--yes")


def test_a_scale_out_that_is_killed_while_two_databases_join_can_be_cancelled(shop: DatabaseShop) -> None:
    platform = shop.with_ready(db=2)
    shop.run("warm-pool", "--yes", platform=platform)
    both = kill_when(lambda run: [action for action, _ in run.steps].count("join") == 2)
    with writing(shop.layout) as orders:
        wish = ("scale", "--tier", "db=5", "--event", "test", "--until", later(4), "--yes")
        assert shop.start(*wish, platform=platform, on_step=both).wait().code == -signal.SIGKILL
        eventually(lambda: shop.start("scale", "--end", "test", "--dry-run").wait().code == 0, "gates stay closed", 60)
        shop.run("scale", "--end", "test", "--yes")
    assert not orders.refused, orders.refused[:3]
    assert len(shop.tier("db")) == 3
    shop.health()


def expect_backup(shop: DatabaseShop, member: str) -> None:
    """Assert that the backup directory has a complete backup of this member and no partial one."""
    folder = shop.layout.backups
    (note,) = folder.glob(f"{member}-*.json")
    told = json.loads(note.read_text())
    copy = note.with_suffix(".tar.gz")
    assert (told["member"], told["bytes"]) == (member, copy.stat().st_size)
    with copy.open("rb") as file:
        assert hashlib.file_digest(file, "sha256").hexdigest() == told["sha256"]
    assert not list(folder.glob("*.partial"))
