"""Rolling upgrade of all tiers under traffic and writes. A faulty package is rolled back on the first node."""

from collections.abc import Iterator

import pytest

from tests.lab.archived import NAME, archive_of
from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import writing
from tests.lab.shop import Run, Visitors
from thems_jobs.lab.apt_repository import AptRepository, Package

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(4000)]

PATIENCE_S = 3000
TIERS = ("balancer", "proxy", "web", "db")


@pytest.fixture(scope="module")
def archive(database_shop: DatabaseShop, tmp_path_factory: pytest.TempPathFactory) -> Iterator[AptRepository]:
    with archive_of(database_shop, TIERS, tmp_path_factory.mktemp("archive")) as archive:
        yield archive


def versions(shop: DatabaseShop, *tiers: str) -> dict[str, str]:
    """Return the version of the package on each VM, by name and id."""
    query = f"dpkg-query -W -f '${{Version}}' {NAME}"
    return {f"{vm.name} {vm.vmid}": shop.ssh(vm, query).strip() for tier in tiers for vm in shop.tier(tier)}


def upgraded(shop: DatabaseShop, *tiers: str) -> Run:
    """Upgrade tiers under load. No order may be lost, and no interruption may last two seconds."""
    visitors = Visitors.enter(shop, count=24, slow=0)
    try:
        with writing(shop.layout, sessions=2) as orders:
            run = shop.start("os-upgrade", *tiers, "--yes").wait(PATIENCE_S)
    finally:
        saw = visitors.leave()
    failing = [second["second"] for second in saw["timeline"] if second["failed"]]
    print(f"{run}\n{saw['requests']} requests, {saw['failed']} failed in the seconds {failing}: {saw['failures']}")
    print(f"{len(orders.acknowledged)} orders, {len(orders.refused)} refused, {orders.longest_gap_s:.2f} s without any")
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)
    shop.health()
    assert orders.longest_gap_s < 2
    assert not any({second + 1, second + 2} <= {*failing} for second in failing), "a VIP was unreachable for too long"
    return run


def test_every_vm_of_every_tier_gets_new_packages(shop: DatabaseShop, archive: AptRepository) -> None:
    members = versions(shop, "db")
    archive.publish(Package(NAME, "2"))
    run = upgraded(shop, *TIERS)
    assert run.code == 0, run
    assert {*versions(shop, *TIERS).values()} == {"2"}
    assert versions(shop, "db").keys() == members.keys(), "database nodes must be upgraded in place"
    assert [target for action, target in run.steps if action == "upgrade"][-1] == "shop-db-1", "the writer goes last"


def test_a_failing_package_is_rolled_back_on_the_first_member(shop: DatabaseShop, archive: AptRepository) -> None:
    """The package installs in the template, which has no data."""
    before = versions(shop, "db")
    archive.publish(Package(NAME, "3", postinst="[ ! -e /var/lib/mysql/shop ] || { echo cannot convert; exit 1; }"))
    run = upgraded(shop, "db")
    assert run.code == 6, run
    assert "cannot convert" in run.report["message"]
    assert versions(shop, "db") == before
