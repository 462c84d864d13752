"""Services that hang on lab VMs, under traffic."""

import json

import pytest

from tests.lab.shop import Shop, Visitors, Vm
from tests.support.waiting import eventually

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]

LIVE_PHP = "shop-php@$(basename $(readlink /srv/shop/current.sock) .sock | cut -d - -f 2)"


def run(shop: Shop, vm: Vm, script: str) -> str:
    return shop.ssh(vm, f"sudo sh -c '{script}'")


def forget_reports(shop: Shop, vm: Vm) -> None:
    """Clear the reports and the count of restarts."""
    run(shop, vm, "rm -f /run/thems-heal/*; systemctl restart thems-heal")


def read_reports(shop: Shop, vm: Vm) -> str:
    return run(shop, vm, "find /run/thems-heal -type f -exec cat {} +")


def list_states(shop: Shop) -> dict[str, str]:
    """Return the web servers' states on one load balancer."""
    return {name: server["state"] for name, server in shop.table(shop.tier("balancer")[0])["servers"].items()}


def test_frozen_php_leaves_the_rotation_and_is_restarted_without_a_failed_request(shop: Shop) -> None:
    victim = shop.tier("web")[0]
    forget_reports(shop, victim)
    before = run(shop, victim, f"systemctl show --value --property MainPID {LIVE_PHP}")
    visitors = Visitors.enter(shop, count=20, slow=2)
    try:
        run(shop, victim, f"systemctl kill --signal STOP {LIVE_PHP}")
        eventually(lambda: list_states(shop)[victim.name] == "down", "it stays in rotation", within_s=30)
        eventually(lambda: "was frozen, and was restarted" in read_reports(shop, victim), "no report", within_s=60)
        eventually(lambda: list_states(shop)[victim.name] == "up", "it does not return", within_s=90)
    finally:
        saw = visitors.leave()
    assert saw["failed"] == 0, json.dumps(saw["failure_samples"], indent=1)
    assert run(shop, victim, f"systemctl show --value --property MainPID {LIVE_PHP}") != before
    assert "shop-php@" in run(shop, victim, "journalctl --identifier thems-heal --priority err --lines 1")


@pytest.mark.parametrize("tier", ["web", "balancer"])
def test_all_services_of_a_vm_are_restarted_after_a_freeze(shop: Shop, tier: str) -> None:
    victim = shop.tier(tier)[0]
    forget_reports(shop, victim)
    units = {*run(shop, victim, "ls /etc/thems-heal").split()} - {"thems-heal.service", "ssh.service"}
    run(shop, victim, f"systemctl kill --signal STOP {' '.join(units)}")
    eventually(lambda: {*run(shop, victim, "ls /run/thems-heal").split()} == units, "not all are reported", 90)
    eventually(lambda: not run(shop, victim, "ls /run/thems-hung"), "some still hang", within_s=90)
    eventually(lambda: {*list_states(shop).values()} == {"up"}, "a web server stays down", within_s=90)


def test_a_crash_is_reported_and_a_planned_restart_is_not(shop: Shop) -> None:
    victim = shop.tier("web")[0]
    forget_reports(shop, victim)
    healer_age = "ps -o etimes= -p $(systemctl show --value --property MainPID thems-heal)"
    eventually(lambda: int(run(shop, victim, healer_age)) > 5, "thems-heal does not run", within_s=60)
    run(shop, victim, "systemctl restart rsyslog; systemctl kill --signal KILL apache2")
    eventually(lambda: "apache2.service exited" in read_reports(shop, victim), "no report", within_s=30)
    assert "rsyslog" not in read_reports(shop, victim)


def test_overload_restarts_nothing_and_leaves_a_web_server_in_rotation(shop: Shop) -> None:
    for vm in shop.tier("web"):
        forget_reports(shop, vm)
    visitors = Visitors.enter(shop, count=2, slow=30)
    try:
        seen = list[dict[str, str]]()
        eventually(lambda: seen.append(list_states(shop)) or visitors.seen()["seconds"] > 45, "no traffic", 120)
    finally:
        visitors.leave()
    assert all("up" in states.values() for states in seen)
    assert [read_reports(shop, vm) for vm in shop.tier("web")] == ["", ""]
