"""Syncing Zabbix hosts with the cluster's VMs: one comparison corrects any drift."""

from dataclasses import replace
from itertools import count

import pytest

from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import Phase
from thems_jobs.core.monitoring.hosts import Changes, Host, Vm, compare, list_desired_hosts
from thems_jobs.core.schema.platform import Platform

KEY, IDS = "a long random text", map(str, count(10001))
WEB, OTHER = Vm(1101, "shop-web-1", Phase.SERVING, True), Vm(1102, "shop-web-2", Phase.SERVING, True)


@pytest.fixture(scope="module")
def platform() -> Platform:
    return read_platform(resources.find_resource("platforms", "lab.yaml"), {})


def after(platform: Platform, vms: list[Vm], hosts: list[Host]) -> list[Host]:
    """Return the hosts in Zabbix after all changes are applied."""
    changes = compare(platform, vms, hosts, KEY)
    made = {host.name: host for host in (*changes.create, *changes.change.values())}
    gone = {host.name for host in changes.remove}
    new = [Host(next(IDS), w.name, platform.name, w.digest, w.vmid, w.address, (w.template,)) for w in made.values()]
    return [host for host in hosts if host.name not in made.keys() | gone] + new


def names(hosts: list[Host]) -> set[str]:
    return {host.name for host in hosts}


def test_serving_vms_are_added_once(platform: Platform) -> None:
    hosts = after(platform, [WEB, OTHER], [])
    assert names(hosts) == {"shop", "shop-web-1", "shop-web-2"}
    assert not compare(platform, [WEB, OTHER], hosts, KEY)


@pytest.mark.parametrize(
    ("vms", "stays"),
    [
        ([], False),  # removed
        ([replace(WEB, phase=Phase.KEPT, runs=False)], False),  # replaced by an OS upgrade
        ([replace(WEB, phase=Phase.DRAINING, runs=False)], False),
        ([replace(WEB, phase=Phase.DRAINING)], True),  # it is still running
        ([replace(WEB, phase=Phase.KEPT)], False),  # just stopped: the VM list lags
        ([replace(WEB, runs=False)], True),  # it should be serving and crashed, which must raise an alert
        ([replace(WEB, vmid=1150, phase=Phase.BUILDING)], True),  # its replacement is being built
        ([replace(WEB, name="", phase=None)], True),  # its node is down, so Proxmox does not report its name
    ],
)
def test_a_host_is_removed_when_its_vm_is_gone_and_never_before(platform: Platform, vms: list[Vm], stays: bool) -> None:
    hosts = after(platform, vms, after(platform, [WEB], []))
    assert ("shop-web-1" in names(hosts)) is stays


@pytest.mark.parametrize(("vms", "removed"), [([WEB], ["9999"]), ([], ["10000", "9999"])])
def test_of_two_hosts_with_one_name_the_newer_stays(platform: Platform, vms: list[Vm], removed: list[str]) -> None:
    shop, web = after(platform, [WEB], [])
    changes = compare(platform, vms, [shop, replace(web, id="10000"), replace(web, id="9999")], KEY)
    assert ([host.id for host in changes.remove], changes.create, changes.change) == (removed, (), {})


def test_after_a_rollback_the_previous_vm_is_monitored_again(platform: Platform) -> None:
    kept = replace(WEB, phase=Phase.KEPT, runs=False)
    hosts = after(platform, [kept, OTHER], after(platform, [WEB], []))
    assert names(hosts) == {"shop", "shop-web-2"}
    hosts = after(platform, [WEB, replace(OTHER, phase=Phase.DRAINING, runs=False)], hosts)
    assert names(hosts) == {"shop", "shop-web-1"}


def test_a_changed_address_or_key_updates_the_host_without_duplicating_it(platform: Platform) -> None:
    hosts = after(platform, [WEB], [])
    moved = [replace(host, address="10.9.9.9") if host.name == WEB.name else host for host in hosts]
    changes = compare(platform, [WEB], moved, KEY)
    assert [host.name for host in changes.change.values()] == ["shop-web-1"]
    assert not changes.create
    assert not changes.remove
    assert {host.name for host in compare(platform, [WEB], hosts, "another").change.values()} == {"shop-web-1"}


def test_a_host_keeps_its_psk_until_a_rotation_reaches_its_vm(platform: Platform) -> None:
    hosts = after(platform, [WEB, OTHER], [])

    def list_changed(*vms: Vm) -> set[str]:
        return {host.name for host in compare(platform, vms, hosts, "another", {WEB.name}).change.values()}

    assert list_changed(WEB, OTHER) == {OTHER.name}
    assert list_changed(replace(WEB, vmid=1109), OTHER) == {WEB.name, OTHER.name}, "another VM has its name"


def test_unmanaged_hosts_are_left_alone(platform: Platform) -> None:
    by_hand, elsewhere = Host("1", "shop-web-1", address="10.0.0.1"), Host("2", "printer")
    changes = compare(platform, [WEB], [by_hand, elsewhere], KEY)
    assert changes.foreign == ("shop-web-1",)
    assert [host.name for host in changes.create] == ["shop"]
    assert not changes.change
    assert not changes.remove


def test_each_agent_has_its_own_psk_which_is_never_shown(platform: Platform) -> None:
    found = {host.name: host.psk for host in list_desired_hosts(platform, [WEB, OTHER], KEY)}
    assert len({*found.values()}) == 3
    assert all(len(bytes.fromhex(psk)) == 32 for psk in found.values() if psk)
    changes = compare(platform, [WEB, OTHER], [], KEY)
    assert not [psk for psk in found.values() if psk and psk in f"{changes} {changes!r}"]
    assert str(changes) == "new: shop, shop-web-1, shop-web-2"
    assert str(Changes()) == "up to date"
