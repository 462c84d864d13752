"""Read/write splitting with the deployed WordPress: the readers follow the cluster, and no page or order fails."""

import json
import secrets
from collections.abc import Iterator
from typing import Any

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import Vm, kill_when, later
from tests.lab.wordpress_shop import Browser, shopping, told_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1800)]

PAGES = 20


@pytest.fixture
def shop(installed: DatabaseShop) -> Iterator[DatabaseShop]:
    yield installed
    installed.end_runs()
    installed.run("scale", "--end", "test", "--yes")


def query(shop: DatabaseShop, vm: Vm, statement: str) -> list[int]:
    """Return the last column of each row."""
    rows = shop.ssh(vm, f'sudo mariadb --batch --skip-column-names --execute "{statement}"').splitlines()
    return [int(row.rpartition("\t")[2]) for row in rows]


def count_selects(shop: DatabaseShop, vms: list[Vm]) -> dict[str, int]:
    """Request PAGES pages, and return how many SELECTs each of these nodes ran meanwhile."""

    def read() -> dict[str, int]:
        return {vm.name: query(shop, vm, "SHOW GLOBAL STATUS LIKE 'Com_select'")[0] for vm in vms}

    before, browser = read(), Browser(shop)
    assert {browser.visit("GET", "/").status_code for _ in range(PAGES)} == {200}
    return {name: count - before[name] for name, count in read().items()}


def find_readers(shop: DatabaseShop) -> set[str]:
    """Return the nodes that serve at least a tenth of the reads."""
    selects = count_selects(shop, shop.tier("db"))
    return {name for name, count in selects.items() if 10 * count >= sum(selects.values())}


def await_readers(shop: DatabaseShop, *numbers: int) -> None:
    """Wait until exactly these nodes serve reads. The writer, shop-db-1, may take some too."""
    wanted = {f"shop-db-{number}" for number in numbers}
    eventually(lambda: find_readers(shop) - {"shop-db-1"} == wanted, f"the readers are not {sorted(wanted)}", 180)


def fetch_reads(shop: DatabaseShop) -> dict[str, Any]:
    reads: dict[str, Any] = json.loads(shop.run("status", "--json").output)["database_reads"]
    return reads


def test_new_nodes_take_reads_and_drained_nodes_take_none(shop: DatabaseShop) -> None:
    once_drained = kill_when(lambda run: run.steps[-1][0] == "await-drain")
    with shopping(shop):
        await_readers(shop, 2, 3)
        up = shop.run("scale", "--tier", "db=5", "--event", "test", "--until", later(4), "--yes")
        assert "Reads spread over 5 database nodes instead of 3" in " ".join(up.said.split())
        await_readers(shop, 2, 3, 4, 5)
        assert [node["problem"] for node in fetch_reads(shop).values()] == [None] * 5
        down = shop.start("scale", "--end", "test", "--yes", on_step=once_drained).wait()
        (drained,) = [vm for vm in shop.tier("db") if ("drain", vm.name) in down.steps]
        eventually(lambda: count_selects(shop, [drained])[drained.name] < PAGES, "a drained node takes reads", 60)
        shop.run("scale", "--end", "test", "--yes")
        await_readers(shop, 2, 3)


def test_no_page_fails_while_a_reader_is_backed_up_frozen_or_killed(shop: DatabaseShop) -> None:
    victim = shop.tier("db")[2]
    signal = "sudo systemctl kill --kill-whom=main mariadb --signal"
    with shopping(shop):
        shop.forget_backups()
        shop.run("backup", "--yes")
        await_readers(shop, 2, 3)
        shop.ssh(victim, f"{signal} STOP")
        try:
            count_selects(shop, [])
            assert "does not respond" in fetch_reads(shop)[victim.name]["problem"]
        finally:
            shop.ssh(victim, f"{signal} CONT")
        await_readers(shop, 2, 3)
        shop.ssh(victim, f"{signal} KILL")
        count_selects(shop, [])
        eventually(lambda: shop.start("galera-health").wait().code == 0, "the killed node does not rejoin", 180)
        await_readers(shop, 2, 3)


def test_the_shop_uses_tls_and_survives_a_password_rotation(shop: DatabaseShop) -> None:
    """The account requires TLS meanwhile, so any connection without it would fail a page or lose a reader."""
    writer = shop.tier("db")[0]
    query(shop, writer, "ALTER USER shop REQUIRE SSL")
    try:
        with shopping(shop):
            for path in shop.layout.database_passwords:
                path.write_text(f"{secrets.token_urlsafe(24)}\n")
            shop.run("provision", "--yes")
            await_readers(shop, 2, 3)
        assert {told_of(shop, vm)["database"] for vm in shop.tier("web")} == {"answers"}
    finally:
        query(shop, writer, "ALTER USER shop REQUIRE NONE")


def test_without_splitting_the_writer_serves_all_reads(shop: DatabaseShop) -> None:
    off = shop.platform_with({"database.cluster.read_write_splitting": False})
    with shopping(shop):
        try:
            shop.run("provision", "--yes", platform=off)
            assert find_readers(shop) == {"shop-db-1"}
        finally:
            shop.run("provision", "--yes")
        await_readers(shop, 2, 3)
