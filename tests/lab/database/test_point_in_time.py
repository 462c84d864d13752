"""Point-in-time recovery under writes, with the archive on MinIO: after faults, after restores, and when killed."""

import json
import os
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.lab.archiving_shop import (
    ArchivingShop,
    Rows,
    expect_orders_of,
    export_orders,
    format_moment,
    pass_a_second,
    with_archive,
)
from tests.lab.orders import Orders, connect, find_writer, writing
from tests.lab.shop import kill_in_turn
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]

OUTAGE_S = 600 if os.environ.get("THEMS_SWEEP") == "whole" else 30


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ArchivingShop]:
    with with_archive(tmp_path_factory.mktemp("shop")) as archiving:
        yield archiving


def read_orders(shop: ArchivingShop, orders: Orders) -> Rows:
    """Return this run's orders in the shop."""
    with connect(shop.layout) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT session, number FROM orders WHERE run = %s", (orders.run,))
        return set(cursor.fetchall())


def recover_cluster(shop: ArchivingShop) -> None:
    """Bootstrap from the node that galera-recover names, once it can read all of them."""
    found = dict[str, str]()

    def has_read_all() -> bool:
        report = json.loads(shop.run("galera-recover", "--json", exit_code=4).output)
        found["name"] = next((change["machine"] for change in report["plan"]["changes"]), "")
        return {refusal["reference"] for refusal in report["refusals"]} == {"recovery-not-confirmed"}

    eventually(has_read_all, "the databases cannot be read", 180)
    shop.run("galera-recover", "--bootstrap", found["name"], "--yes")


def test_the_archive_has_no_gap_after_a_failover_a_replacement_and_a_power_cut(
    shop: ArchivingShop, tmp_path: Path
) -> None:
    with writing(shop.layout, sessions=2) as orders:
        writer = shop.vm(find_writer(shop.layout))
        assert writer
        shop.fault(do="kill", vm=writer.vmid)
        orders.wait_for_more()
        shop.run("provision", "--yes")
        shop.run("provision", "--replace", find_writer(shop.layout), "--yes")
        orders.wait_for_more()
        moments = [pass_a_second()]
        with ThreadPoolExecutor(3) as pool:
            list(pool.map(lambda vm: shop.fault(do="kill", vm=vm.vmid), shop.tier("db")))
        eventually(lambda: {vm.status for vm in shop.tier("db")} == {"stopped"}, "one still runs", 20)
        shop.switch_on(*shop.tier("db"))
        recover_cluster(shop)
        orders.wait_for_more()
        moments.append(pass_a_second())
    shop.await_archived(moments[-1])
    recovery = shop.fetch_recovery()
    assert (len(recovery["windows"]), recovery["problems"]) == (1, []), recovery
    for moment in moments:
        expect_orders_of(moment, orders, export_orders(shop, moment, orders, tmp_path))


def test_the_shop_goes_on_while_the_store_is_away_and_the_archive_catches_up(
    shop: ArchivingShop, tmp_path: Path
) -> None:
    member = shop.tier("db")[0]
    with writing(shop.layout, sessions=1) as orders:
        for vm in shop.tier("store"):
            shop.fault(do="cut", vm=vm.vmid, cut=True)
        orders.done.wait(OUTAGE_S / 2)
        moment = pass_a_second()
        orders.done.wait(OUTAGE_S / 2)
        show = ("sudo", "thems-binlog", "flush")
        eventually(lambda: "cannot be uploaded" in shop.ssh(member, *show), "the member reports no problem", 60)
        assert "unknown" in shop.fetch_recovery()
        for vm in shop.tier("store"):
            shop.fault(do="cut", vm=vm.vmid, cut=False)
    assert not orders.refused
    shop.await_archived(pass_a_second())
    expect_orders_of(moment, orders, export_orders(shop, moment, orders, tmp_path))


def test_deleted_rows_come_back_from_an_export_while_the_shop_stays_open(shop: ArchivingShop, tmp_path: Path) -> None:
    file = tmp_path / "orders.sql"
    with writing(shop.layout, sessions=2) as orders, connect(shop.layout) as connection:
        connection.cursor().execute("DELETE FROM orders")
        listed = json.loads(shop.run("binlog", "list", "--since", "10m", "--min-rows", "20", "--json").output)
        (mistake,) = (change for change in listed if (change["verb"], change["subject"]) == ("DELETE", "shop.orders"))
        shop.run("restore", "--before", mistake["id"], "--export", str(file), "--table", "orders", "--yes")
        shop.ssh(shop.tier("db")[0], "sudo", "mariadb", "shop", given=file)
    assert not orders.refused
    orders.expect_all_at(shop.tier("db")[1])


def test_the_restore_test_replays_to_a_moment_after_the_backup(shop: ArchivingShop) -> None:
    with writing(shop.layout, sessions=1):
        shop.run("backup", "--yes")
        assert re.search(r"intact after replaying [\d,]+ transactions?, to 2", shop.run("restore-test", "--yes").said)


def test_a_killed_restore_resumes_and_can_be_followed_by_another_or_undone(shop: ArchivingShop) -> None:
    with writing(shop.layout, sessions=2) as first:
        moment = pass_a_second()
        first.wait_for_more()
        abandoned = pass_a_second()
    command = ("restore", "--to", format_moment(moment), "--yes")
    killed = kill_in_turn(lambda kill: shop.start(*command, on_step=kill))
    assert {action for action, _ in killed} >= {"clone", "replay", "stop-db", "wipe-db", "restore-db", "bootstrap"}
    expect_orders_of(moment, first, read_orders(shop, first))

    with writing(shop.layout, sessions=2) as second:
        between = pass_a_second()
    assert "Nothing to do" in shop.run(*command).said
    second.expect_all_at(shop.tier("db")[0])
    said = " ".join(shop.run("restore", "--to", format_moment(between), "--yes").said.split())
    expect_orders_of(moment, first, read_orders(shop, first))
    expect_orders_of(between, second, read_orders(shop, second))

    undo = re.search(r"thems-jobs restore (\S+-db-\d+-\w+)", said)
    assert undo, said
    shop.run("restore", undo[1], "--yes")
    second.expect_all_at(shop.tier("db")[0])

    shop.run("restore", "--to", format_moment(abandoned), "--yes")
    expect_orders_of(abandoned, first, read_orders(shop, first))
    assert not read_orders(shop, second)
    shop.run("galera-health")


def test_a_time_outside_the_window_is_a_usage_error_that_names_the_window(shop: ArchivingShop) -> None:
    for moment in (0, int(time.time()) + 3600):
        run = shop.run("restore", "--to", format_moment(max(moment, 946684800)), "--yes", exit_code=2)
        assert "The database is recoverable from 2" in " ".join(run.said.split())
        assert not run.steps
