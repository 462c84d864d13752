"""After an OS upgrade, a rollback restores the previous VMs within seconds, with zero downtime."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.lab.archived import archive_of
from tests.lab.shop import Shop, Visitors
from tests.lab.test_os_upgrade import builds

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3000)]
BAKED_S = 1200


@pytest.fixture(autouse=True)
def _archive(shop: Shop, tmp_path: Path) -> Iterator[None]:
    """Provide the APT repository, which VMs query before an upgrade. It has no updates."""
    with archive_of(shop, ["web"], tmp_path):
        yield


def test_the_old_web_servers_serve_again_and_no_request_fails(shop: Shop) -> None:
    before, old = {vm.vmid: vm.name for vm in shop.tier("web")}, builds(shop)
    platform = shop.platform_with(converge_s=BAKED_S)
    built = shop.start("template", "build", "web", "--force", "--yes", platform=platform).wait(BAKED_S)
    assert built.code == 0, built
    shop.run("os-upgrade", "web", "--yes", platform=platform)
    assert not set(builds(shop).values()) & set(old.values())
    assert {vm.vmid: vm.name for vm in shop.kept()} == before
    assert {vm.status for vm in shop.kept()} == {"stopped"}
    assert f"{', '.join(sorted(before.values()))} retained until" in " ".join(shop.run("status").said.split())

    visitors, began = Visitors.enter(shop, count=24, slow=1), time.monotonic()
    try:
        back = shop.start("os-rollback", "web", "--yes", platform=platform).wait()
    finally:
        took_s, saw = time.monotonic() - began, visitors.leave()
    print(f"{back}\n{json.dumps({key: saw[key] for key in ('requests', 'failed', 'failures', 'served_by')})}")
    print(f"{len(before)} web servers from before the upgrade serve again after {took_s:.0f} s")
    assert back.code == 0, back
    assert saw["failed"] == 0, saw
    assert {vm.vmid: vm.name for vm in shop.tier("web")} == before
    assert builds(shop) == old
    shop.expect_settled(web=2)
    assert shop.run("os-rollback", "web", "--yes").report["message"].startswith("Nothing to do")
