"""Upgrading a running platform to the next Debian release: a new image in the platform file, then VM by VM."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.orders import writing
from tests.lab.real_lab import Lab
from tests.lab.shop import Visitors

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(5400)]

NOW, BEFORE = "import/debian.qcow2", "import/debian-previous.qcow2"
PATIENCE_S = 2400  # for a run that makes or replaces many VMs, on two busy cores


@pytest.fixture
def old_shop(lab_of_two_releases: Lab, tmp_path: Path) -> Iterator[DatabaseShop]:
    """A platform whose web and database tiers run the previous release; its platform file names the current one."""
    layout = lab_of_two_releases.layout
    shop = DatabaseShop(layout, lab_of_two_releases.client, tmp_path)
    today = layout.platform.read_text().replace("timeouts:", "timeouts:\n  converge_s: 1200")
    layout.platform.write_text(today)
    build_templates(shop, "proxy", "balancer")
    layout.platform.write_text(today.replace(NOW, BEFORE))
    build_templates(shop, "db", "web")
    provision(shop)
    layout.platform.write_text(today)
    yield shop
    shop.end_runs()


def build_templates(shop: DatabaseShop, *tiers: str) -> None:
    for tier in tiers:
        assert shop.start("template", "build", tier, "--force", "--yes").wait(PATIENCE_S).code == 0


def provision(shop: DatabaseShop, *replaced: str) -> None:
    """Provision the platform, replacing the named VMs, in one run."""
    flags = [word for name in replaced for word in ("--replace", name)]
    run = shop.start("provision", *flags, "--yes").wait(PATIENCE_S)
    assert run.code == 0, run


def releases(shop: DatabaseShop, tier: str) -> set[str]:
    """Return the names of the releases that the VMs of a tier run."""
    return {shop.ssh(vm, ". /etc/os-release; echo $VERSION_CODENAME").strip() for vm in shop.tier(tier)}


def test_a_platform_moves_to_the_next_debian_while_orders_come_in(old_shop: DatabaseShop) -> None:
    shop = old_shop
    (before,) = releases(shop, "db")
    assert releases(shop, "web") == {before}
    build_templates(shop, "db", "web")
    visitors = Visitors.enter(shop, count=8, slow=1)
    try:
        with writing(shop.layout) as orders:
            provision(shop, "shop-db-2", "shop-db-3", "shop-web-1", "shop-web-2")
            assert len(releases(shop, "db")) == 2, "the writer is not the last one"
            shop.health()
            provision(shop, "shop-db-1")
    finally:
        saw = visitors.leave()
    print(f"{len(orders.acknowledged)} orders, {len(orders.refused)} refused, {orders.longest_gap_s:.1f} s without one")
    print(json.dumps({key: saw[key] for key in ("requests", "failed", "failures")}))
    assert before not in releases(shop, "db") | releases(shop, "web")
    for vm in shop.tier("db"):
        orders.expect_all_at(vm)
        checked = shop.ssh(vm, "sudo mariadb -BNe 'CHECK TABLE shop.orders EXTENDED'")
        assert checked.split()[-1] == "OK", checked
    shop.health()
    assert saw["failed"] == 0, json.dumps(saw["failure_samples"], indent=1)
