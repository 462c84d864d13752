"""Zabbix on lab VMs: it monitors all VMs, notifies about problems, and stays silent in maintenance windows."""

import signal
import subprocess
import time
from collections.abc import Iterator
from functools import partial

import pytest
import requests

from tests.lab.monitored_shop import WatchedShop
from tests.lab.real_lab import run_lab
from tests.lab.shop import PROGRAM, Vm
from tests.lab.stages import restore
from tests.support.waiting import eventually
from thems_jobs.clients.zabbix import UI_PORT

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(3000)]
MEASURED_S = 300  # the slowest item takes a minute, and some items are discovered only then
TOLD_S = 420  # until the notification for a problem that must last several minutes
NOTICED_S = 300
BROKEN = "/etc/apache2/conf-enabled/broken.conf"
# One item from each of Zabbix's stock templates.
FIGURES = {
    "balancer": "haproxy.uptime", "proxy": "haproxy.uptime", "web": "apache.requests", "db": "mysql.uptime",
    "monitor": "system.cpu.util",
}  # fmt: skip


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WatchedShop]:
    with restore("zabbix", tmp_path_factory.mktemp("shop")) as shop:
        yield WatchedShop(shop.layout, shop.client, shop.folder)


def names(machines: list[Vm]) -> list[str]:
    return [vm.name for vm in machines]


def test_all_items_of_all_vms_have_values(shop: WatchedShop) -> None:
    shop.run("zabbix-sync")
    for tier, figure in FIGURES.items():
        name = shop.tier(tier)[0].name
        eventually(partial(shop.has_value, name, figure), f"{name} has no {figure}", MEASURED_S)
        failed = {item["key_"]: item["error"] for item in shop.items(name) if item["state"] == "1"}
        # Some items are calculated from an hour of data.
        assert not [error for error in failed.values() if "not enough data" not in error], f"{name}: {failed}"


def test_a_platform_without_a_shop_has_no_outage(shop: WatchedShop) -> None:
    assert not shop.heard("Customers cannot")


def test_a_test_message_arrives(shop: WatchedShop) -> None:
    said = shop.run("alert", "--test").output
    assert "Told in Telegram" in said
    assert len(shop.heard("delivery test")) == 1


def test_only_operators_can_open_the_web_ui(shop: WatchedShop) -> None:
    command = [PROGRAM, "dashboard", "--platform", shop.layout.platform]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as run:
        assert run.stdout
        password, address = run.stdout.readline().split()[-1], run.stdout.readline().split()[0]
        login = {"username": "operator", "password": password}
        asked = {"jsonrpc": "2.0", "method": "user.login", "params": login, "id": 1}
        assert requests.post(f"{address}api_jsonrpc.php", json=asked, timeout=60).json()["result"]
        assert "Zabbix" in requests.get(address, timeout=60).text
        run.send_signal(signal.SIGINT)
    shop.on(shop.tier("balancer")[0], f"! curl --silent --max-time 5 http://{shop.monitor.address}:{UI_PORT}")


def test_a_replacement_vm_is_monitored_at_once_and_causes_no_alert(shop: WatchedShop) -> None:
    """Also if it reuses the name of a removed VM."""
    before, new = names(shop.tier("web")), ""
    for old in before:
        run = shop.start("provision", "--replace", old, "--yes").until_step("serve", within_s=600)
        served, new = time.time(), run.steps[-1][1]
        eventually(partial(shop.values_since, new, served), f"{new} is not watched", 60)
        print(f"{new} was watched {time.time() - served:.0f} s after it began to serve")
        assert run.wait().code == 0, run
        assert not shop.alarms(old)
    assert new == before[0]


def test_a_fault_left_by_a_killed_run_is_reported_after_the_maintenance_window(shop: WatchedShop) -> None:
    """This includes a service that cannot start because its configuration is invalid."""
    vm = shop.tier("web")[0]
    run = shop.start("provision", "--replace", vm.name, "--yes").until_step("drain", vm.name, within_s=600)
    run.send(signal.SIGKILL)
    works = shop.ask("maintenance.get", output=["active_till"], search={"name": "thems-jobs works"})
    shop.on(vm, f"echo Nonsense > {BROKEN}; systemctl restart apache2 || true")
    eventually(
        lambda: any(f"apache2.service on {vm.name} is down" in line for line in shop.alarms(vm.name)),
        f"no such alert, only {shop.alarms(vm.name)}", 2 * TOLD_S,
    )  # fmt: skip
    assert min(shop.alarms(vm.name).values()) > max(int(work["active_till"]) for work in works)
    shop.on(vm, f"rm {BROKEN}")
    shop.run("provision", "web", "--yes")


def test_upgrading_the_monitoring_vm_causes_no_alert(shop: WatchedShop) -> None:
    published = run_lab("updates", "--dir", shop.layout.directory)
    assert published.returncode == 0, published.stderr
    shop.run("os-upgrade", "monitor", "--yes")
    shop.run("zabbix-sync")
    assert shop.mails == []


def test_the_watchdog_and_jenkins_detect_a_stalled_zabbix_server(shop: WatchedShop) -> None:
    shop.on(shop.monitor, "systemctl stop thems.target zabbix-server")
    try:
        eventually(lambda: shop.mails == ["shop: monitoring is down"], "there is no mail", NOTICED_S)
        assert "Zabbix server has stalled" in shop.run("zabbix-sync", exit_code=6).output
    finally:
        shop.on(shop.monitor, "systemctl start thems.target")
    eventually(lambda: shop.mails[1:] == ["shop: monitoring has recovered"], "there is no second mail", NOTICED_S)


def test_a_new_monitoring_vm_knows_all_others(shop: WatchedShop) -> None:
    before = shop.monitor.name
    shop.run("provision", "--replace", before, "--yes")
    began, new = time.time(), shop.monitor.name
    assert new != before
    for name in (new, shop.tier("balancer")[0].name):
        eventually(partial(shop.values_since, name, began), f"{name} is not watched", 120)
        print(f"{name} was watched by the new one {time.time() - began:.0f} s after the run")
    shop.run("alert", "--test")
