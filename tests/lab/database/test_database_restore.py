"""Backups of a real cluster: taken under writes, verified on a temporary VM, and restored after data loss."""

from typing import Any

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import connect, writing
from tests.lab.shop import kill_in_turn

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]


def newest(shop: DatabaseShop) -> str:
    """Return the name of the newest backup."""
    return max(shop.layout.backups.glob("*.tar.gz"), key=lambda path: path.stat().st_mtime).name.partition(".")[0]


def rows(shop: DatabaseShop) -> list[tuple[Any, ...]]:
    """Return all orders that the shop has."""
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT run, session, number FROM orders ORDER BY run, session, number")
        return list(cursor.fetchall())


def test_the_newest_backup_is_verified_on_a_temporary_vm(shop: DatabaseShop) -> None:
    with writing(shop.layout) as orders:
        shop.run("backup", "--yes")
        saved = newest(shop)
        assert "Nothing to do" in shop.run("backup", "--if-older", "1", "--yes").said
        run = shop.run("restore-test", "--yes")
        print(f"{run.said}\n{len(orders.acknowledged)} orders, {orders.longest_gap_s:.2f} s without one")
        assert f"of {saved} are intact" in run.said
        assert {action for action, _ in run.steps} >= {"clone", "converge", "verify-backup", "destroy"}
        assert len(shop.tier("db")) == len(shop.members()) == 3
        assert "Nothing to do" in shop.run("restore-test", "--yes").said
        assert not orders.refused
    shop.health()


def expect_health_after_sst(shop: DatabaseShop) -> None:
    """After an SST, Debian upgrades the system tables in the background, and that counts as a schema change."""
    for vm in shop.tier("db"):
        shop.ssh(vm, "pidwait --exact debian-start || true")
    shop.health()


def test_after_data_loss_the_cluster_is_restored_from_the_named_backup(shop: DatabaseShop) -> None:
    """The run is killed after every kind of step, and the same command resumes it."""
    with writing(shop.layout):
        pass
    before = rows(shop)
    shop.run("backup", "--yes")
    name = newest(shop)
    with writing(shop.layout) as late:
        pass
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("DELETE FROM orders WHERE run <> %s", (late.run,))
    damaged = rows(shop)
    assert name in shop.run("restore", exit_code=4).said
    killed = kill_in_turn(lambda kill: shop.start("restore", name, "--yes", on_step=kill))
    assert {action for action, _ in killed} >= {
        "stop-db",
        "backup",
        "wipe-db",
        "restore-db",
        "bootstrap",
        "join",
        "await-sync",
    }
    assert rows(shop) == before
    expect_health_after_sst(shop)
    assert "Nothing to do" in shop.run("restore", name, "--yes").said
    kept = newest(shop)
    assert kept != name, "the damaged data is in no backup"
    run = shop.run("restore", kept, "--yes")
    print(run.said)
    assert rows(shop) == damaged, "the orders placed after the first backup are lost"
    with writing(shop.layout) as orders:
        orders.wait_for_more()
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)
    expect_health_after_sst(shop)
