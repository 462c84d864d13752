"""A deployed shop with Zabbix: outages ring once and in time, planned changes do not, and the dashboard shows data."""

import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect, sync_playwright

from tests.bench.cpu_limits import cap_php
from tests.lab.crowd import crowding
from tests.lab.database_shop import DatabaseShop
from tests.lab.monitored_shop import WatchedShop
from tests.lab.real_lab import lab_command
from tests.lab.shop import PROGRAM
from tests.lab.wordpress_shop import Browser
from tests.support.waiting import eventually
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.monitoring.dashboard import list_graphs
from thems_jobs.lab import mailbox

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3000)]
PROMISED_S, SETTLED_S = 120, 300
CAPPED_CORES = 0.2  # of each web server's PHP, so that an overload leaves the host's CPU to the other VMs
OWNER = "anna@shop.example"
ACCOUNT = "ALTER USER 'shop'@'%' ACCOUNT"
# By name: the tier, how many of its VMs, the command that breaks, the one that repairs, and what customers notice.
OUTAGES = {
    "locked account": ("db", 1, f'mariadb -e "{ACCOUNT} LOCK"', f'mariadb -e "{ACCOUNT} UNLOCK"', "cannot browse"),
    "read-only database": (
        "db", 3, "mariadb -e 'SET GLOBAL read_only = 1'", "mariadb -e 'SET GLOBAL read_only = 0'", "cannot buy",
    ),
    "no VIP": (
        "balancer", 2, "systemctl stop thems.target keepalived", "systemctl start thems.target", "cannot browse",
    ),
}  # fmt: skip


@pytest.fixture(scope="module")
def shop(full_shop: DatabaseShop) -> WatchedShop:
    return WatchedShop(full_shop.layout, full_shop.client, full_shop.folder)


@contextmanager
def traffic(shop: WatchedShop) -> Iterator[None]:
    """Browse and buy in the background."""
    options = ("--count", "2", "--slow-count", "0", "--shoppers", "1", "--dir", shop.layout.directory)
    with subprocess.Popen(lab_command("traffic", *options)) as process:
        try:
            yield
        finally:
            process.terminate()


@contextmanager
def open_dashboard(platform: Path) -> Iterator[Page]:
    """Do what `thems-jobs dashboard` says, and yield the page after the login."""
    command = [PROGRAM, "dashboard", "--platform", platform]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as run, sync_playwright() as playwright:
        try:
            assert run.stdout
            password, url = run.stdout.readline().split()[-1], run.stdout.readline().split()[0]
            browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
            page = browser.new_page(viewport={"width": 1600, "height": 1400})
            page.set_default_timeout(SETTLED_S * 1000)
            page.goto(url)
            page.fill("#name", "operator")
            page.fill("#password", password)
            page.click("#enter")
            yield page
        finally:
            run.send_signal(signal.SIGINT)


@pytest.mark.parametrize("outage", OUTAGES)
def test_an_outage_rings_once_and_is_resolved_once(shop: WatchedShop, outage: str) -> None:
    tier, count, cause, repair, effect = OUTAGES[outage]
    vms, known = shop.tier(tier)[:count], len(shop.messages)

    def run_on_vms(command: str) -> None:
        (script := shop.folder / "script").write_text(command)
        for vm in vms:
            shop.ssh(vm, "sudo sh", given=script)

    def list_open() -> list[str]:
        found = shop.ask("problem.get", tags=[{"tag": "runbook", "value": "shop-down"}])
        return [problem["name"] for problem in found]

    assert shop.run("status").output.startswith("Customers can browse and buy.")
    with traffic(shop):
        run_on_vms(cause)
        began = time.time()
        try:
            alerts = eventually(
                lambda: [m for m in shop.messages[known:] if m.rings and f"Customers {effect}" in m.text],
                "nothing rings", PROMISED_S,
            )  # fmt: skip
            print(f"{outage}: rang after {alerts[0].at - began:.0f} s: {alerts[0].text}")
            assert shop.run("status", exit_code=5).output.startswith(f"Customers {effect}")
            assert len(list_open()) == 1
        finally:
            run_on_vms(repair)
        eventually(lambda: not list_open(), "it is not resolved", SETTLED_S)
    events = shop.ask("event.get", time_from=int(began), value=1, tags=[{"tag": "runbook", "value": "shop-down"}])
    assert len(events) == 1, "the 5xx share adds no second alert, not even after the repair"


def test_maintenance_mode_is_no_outage(shop: WatchedShop) -> None:
    began = time.time()
    with traffic(shop):
        shop.run("maintenance", "on")
        try:
            assert Browser(shop).visit("GET", "/").status_code == 503
            assert shop.run("status", exit_code=5).output.startswith("Maintenance mode is on")
            time.sleep(PROMISED_S)  # an outage would have rung by now
            shop.run("zabbix-sync")
        finally:
            shop.run("maintenance", "off")
        assert Browser(shop).visit("GET", "/").status_code == 200
        time.sleep(PROMISED_S)  # the 503 responses are still in the access log's metrics
    assert shop.run("status").output.startswith("Customers can browse and buy.")
    shop.expect_no_ringing_alert(began)


def test_autoscaling_rings_only_for_the_overload_and_the_owner_gets_its_report(shop: WatchedShop) -> None:
    platform = shop.platform_with({"autoscaling.maximum": 3, "logs.report_to": [OWNER]})
    before, began = {vm.vmid for vm in shop.tier("web")}, time.time()
    with cap_php(shop, CAPPED_CORES, lambda: before), crowding(shop, "/?s=dress") as crowd:
        crowd.grow_to(12, click_s=0.1)
        run = shop.start("autoscale", "--loop-minutes", "30", "--yes", platform=platform).until_said("Scaled out", 900)
        run.send(signal.SIGTERM)
        print(run.wait(), crowd.statuses)
    assert crowd.statuses.keys() <= {200, 429}
    (new,) = (vm for vm in shop.tier("web") if vm.vmid not in before)
    eventually(lambda: shop.has_value(new.name, "thems.health"), "the new web server is not monitored", SETTLED_S)

    (event,) = (claim["name"] for claim in shop.record()["claims"])
    print(shop.run("scale", "--end", event, "--yes", platform=platform))
    (mail,) = eventually(
        lambda: [one for one in mailbox.read_emails(shop.layout.mail) if one["To"] == OWNER], "no report", SETTLED_S
    )
    assert mail["Subject"].startswith("Traffic spike, ")
    time.sleep(PROMISED_S)  # the removed VM would have been reported as silent by now
    shop.run("zabbix-sync")
    shop.expect_no_ringing_alert(began, but="shop-overloaded")


def test_the_start_page_is_the_dashboard_and_every_graph_has_data(shop: WatchedShop) -> None:
    graphs = list_graphs(read_platform(shop.layout.platform))
    with traffic(shop), open_dashboard(shop.layout.platform) as page:
        for title, data_sets in graphs.items():
            widget = page.locator(".dashboard-grid-widget", has=page.get_by_role("heading", name=title, exact=True))
            for data_set in data_sets:
                host, item = data_set.hosts.rstrip("*"), data_set.item.rpartition("*")[2]
                drawn = widget.locator(f'g[data-metric^="{host}"][data-metric$="{item}"] [label]')
                expect(drawn.first, f"{title}: no data for {data_set}").to_be_attached(timeout=SETTLED_S * 1000)
        expect(page.locator(".dashboard-grid-widget", has_text="Open problems").locator("table")).to_be_visible()
        assert page.locator(".msg-bad").all_inner_texts() == []
