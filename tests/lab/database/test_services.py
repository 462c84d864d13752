"""The services of every role restart automatically after a crash or a stop."""

import json
import re
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.database_shop import DatabaseShop
from tests.lab.shop import Vm
from tests.lab.wordpress_shop import shopping
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

EVERYWHERE = {"ssh.service", "rsyslog.service", "thems-heal.service", "thems-room.timer"}
SERVICES = {
    "balancer": {"haproxy.service", "keepalived.service", "nginx.service", "thems-purge.service"},
    "web": {
        "apache2.service",
        "php-fpm.service",
        "shop-php@1.service",
        "shop-php@2.service",
        "thems-events.timer",
        "haproxy.service",
    },
    "proxy": {"haproxy.service", "keepalived.service", "thems-balancer-watch.service"},
    "db": {"clustercheck.socket", "clustercheck.service", "thems-binlog.service", "thems-buffer-pool-dump.timer"},
}
KILL = "kill --signal KILL --kill-whom main"
BACK_S = 30  # on two busy cores


@pytest.mark.nightly
def test_every_service_that_dies_or_is_stopped_comes_back_by_itself(shop: DatabaseShop) -> None:
    def end_each(tier: str) -> None:
        vm = shop.tier(tier)[0]
        units = shop.ssh(vm, "systemctl show --property Upholds --value thems.target").split()
        assert {re.sub(r"^php[\d.]+", "php", unit) for unit in units} == SERVICES[tier] | EVERYWHERE
        for unit in units:
            if unit.endswith(".service"):
                end(shop, vm, unit, KILL)
            end(shop, vm, unit, "stop")

    with ThreadPoolExecutor(len(SERVICES)) as pool:
        list(pool.map(end_each, SERVICES))
    shop.health()


def end(shop: DatabaseShop, vm: Vm, unit: str, how: str) -> None:
    """Kill or stop a service, and wait until it runs again."""

    def run_of(then: str = "true") -> str:
        """Return the service's invocation ID ("" if it is inactive), then run the command `then`."""
        shown = shop.ssh(vm, f"systemctl show --property ActiveState,InvocationID {unit}; sudo {then}")
        told = dict(line.split("=") for line in shown.splitlines())
        return told["InvocationID"] if told["ActiveState"] == "active" else ""

    eventually(run_of, f"{vm.name}: {unit} does not run", BACK_S)
    before = run_of(f"systemctl {how} {unit}")
    eventually(lambda: run_of() not in ("", before), f"{vm.name}: {unit} is not back after {how}", BACK_S)


def test_a_service_that_stays_stopped_is_started_by_the_next_provision(shop: DatabaseShop) -> None:
    vm, balancer = shop.tier("web")[0], shop.tier("balancer")[0]

    def state() -> str:
        return str(shop.table(balancer)["servers"][vm.name]["state"])

    shop.ssh(vm, "sudo systemctl stop thems.target; sudo systemctl stop 'php*-fpm.service'")
    eventually(lambda: state() == "down", "the health check does not fail", BACK_S)
    run = shop.run("provision", "--yes")
    assert ("converge", vm.name) in run.steps, run
    eventually(lambda: state() == "up", "it does not serve", BACK_S)


def test_standbys_that_cannot_take_the_vip_are_reported_and_repaired(shop: DatabaseShop) -> None:
    def read_health() -> dict[str, str]:
        return {vm["name"]: vm["health"] for vm in json.loads(shop.run("status", "--json").output)["machines"]}

    balancer, proxy = (
        next(vm for vm in shop.tier(tier) if not shop.table(vm)["holds"]) for tier in ("balancer", "proxy")
    )
    shop.ssh(balancer, "sudo systemctl mask --now keepalived")
    failing_check = """'s|script ".*"|script "/bin/false"|'"""
    shop.ssh(proxy, f"sudo sed -i {failing_check} /etc/keepalived/keepalived.conf; sudo systemctl restart keepalived")
    expected = {
        balancer.name: "cannot take the VIP: keepalived is masked",
        proxy.name: "cannot take the VIP: keepalived is in the FAULT state",
    }
    eventually(lambda: expected.items() <= read_health().items(), "status does not report them", BACK_S)
    run = shop.run("provision", "--yes")
    assert {name for action, name in run.steps if action == "converge"} == expected.keys(), run
    assert set(read_health().values()) == {"ok"}


def test_a_standby_that_loses_the_election_makes_the_winner_announce_the_vip(shop: DatabaseShop) -> None:
    """The race is too rare to test here: findings/keepalived-tie-leaves-stale-arp.sh. This reads keepalived's state."""
    shop.run("status")  # makes keepalived write it
    for vm in (*shop.tier("balancer"), *shop.tier("proxy")):
        instance = shop.ssh(vm, "sudo cat /tmp/keepalived.data").partition("VRRP Instance =")[2]
        assert "Send advert after receive higher priority advert = true" in instance


@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.usefixtures("installed")
def test_the_handlers_of_an_interrupted_bake_run_under_traffic(shop: DatabaseShop) -> None:
    def list_runs() -> set[str]:
        return {shop.ssh(vm, "systemctl show --property InvocationID thems-heal") for vm in vms}

    vms = [vm for tier in SERVICES for vm in shop.tier(tier)]
    before, networks = list_runs(), ["10.77.0.0/16", "192.0.2.0/24"]
    platform = shop.platform_with({"firewall.control_networks": networks})  # so every role is baked again
    for vm in vms:
        shop.ssh(vm, "sudo mkdir /run/thems-pending")
    with shopping(shop):
        assert (run := shop.start("provision", "--yes", platform=platform).wait(1500)).code == 0, run
    assert not before & list_runs()
    assert not any(shop.ssh(vm, "ls -d /run/thems-pending 2>/dev/null || true") for vm in vms)
    shop.health()
