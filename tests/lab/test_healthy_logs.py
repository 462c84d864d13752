"""A platform on which nothing fails logs no errors, whatever planned work is done."""

import json
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import run_lab
from tests.lab.shop import later
from tests.lab.stages import restore
from tests.lab.wordpress_shop import edit, shopping
from tests.support.waiting import eventually
from thems_jobs.config.platform_file import read_platform

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3000)]
ARRIVE_S = 120
TIERS = ("balancer", "web", "proxy", "db", "monitor")


def expect_no_errors(shop: DatabaseShop, after: str) -> None:
    """Wait for a marker from each VM, so that its earlier entries have arrived too. None of them may be an error."""
    vms = [vm for tier in TIERS for vm in shop.tier(tier)]
    for vm in vms:
        shop.ssh(vm, f"echo {after} | systemd-cat --identifier=marker")

    def have_all_arrived() -> bool:
        lines = map(json.loads, shop.run("logs", "--json", after).output.splitlines())
        return {line["machine"] for line in lines if line["app"] == "marker"} == {vm.name for vm in vms}

    eventually(have_all_arrived, f"the entries after {after} did not arrive", ARRIVE_S)
    assert shop.run("logs", "--errors", "--since", "1d").output == "", f"errors after {after}"


def test_planned_work_logs_no_errors(tmp_path: Path) -> None:
    with restore("templates", tmp_path) as shop:
        done = run_lab("log-server", "--dir", shop.layout.directory)
        assert done.returncode == 0, done.stderr
        shop.run("template", "build", "--yes")
        shop.run("provision", "--yes")  # two members join by SST
        shop.run("wordpress-update", "--yes")
        expect_no_errors(shop, "provisioning")
        with shopping(shop):
            shop.run("scale", "--tier", "db=5", "--tier", "web=3", "--event", "sale", "--until", later(4), "--yes")
            shop.run("scale", "--end", "sale", "--yes")
            expect_no_errors(shop, "scaling")
            edit(shop, "1.1.0")
            shop.run("wordpress-update", "--yes")
            shop.run("backup", "--yes")
        expect_no_errors(shop, "deploying")
        today = datetime.now(ZoneInfo(read_platform(shop.layout.platform, {}).time_zone)).date()
        shop.run("daily-report", "--day", str(today), "--report-dir", str(tmp_path / "day"))
        page = (tmp_path / "day" / "report.html").read_text()
        assert "Errors in the server logs" not in page
        assert 'class="outages"' not in page
