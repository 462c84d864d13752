"""Zabbix' hosts against the cluster's machines: whatever has happened to either, one comparison puts it right."""

from dataclasses import replace

import pytest

from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.core.facts import Phase
from thems_jobs.core.monitoring.hosts import Changes, Host, Vm, compare, list_desired_hosts
from thems_jobs.core.schema.platform import Platform

KEY = "a long random text"
WEB, OTHER = Vm(1101, "shop-web-1", Phase.SERVING, True), Vm(1102, "shop-web-2", Phase.SERVING, True)


@pytest.fixture(scope="module")
def platform() -> Platform:
    return read_platform(resources.find_resource("platforms", "lab.yaml"), {})


def after(platform: Platform, vms: list[Vm], hosts: list[Host]) -> list[Host]:
    """What Zabbix has once all changes were carried out."""
    changes = compare(platform, vms, hosts, KEY)
    made = {host.name: host for host in (*changes.create, *changes.change.values())}
    gone = {host.name for host in changes.remove}
    new = [Host(f"new-{n}", w.name, platform.name, w.digest, w.vmid, w.address) for n, w in enumerate(made.values())]
    return [host for host in hosts if host.name not in made.keys() | gone] + new


def names(hosts: list[Host]) -> set[str]:
    return {host.name for host in hosts}


def test_what_serves_is_known_once_and_then_all_is_as_it_should_be(platform: Platform) -> None:
    hosts = after(platform, [WEB, OTHER], [])
    assert names(hosts) == {"shop", "shop-web-1", "shop-web-2"}
    assert not compare(platform, [WEB, OTHER], hosts, KEY)


@pytest.mark.parametrize(
    ("vms", "stays"),
    [
        ([], False),  # removed
        ([replace(WEB, phase=Phase.KEPT, runs=False)], False),  # replaced by an OS upgrade
        ([replace(WEB, phase=Phase.DRAINING, runs=False)], False),
        ([replace(WEB, phase=Phase.DRAINING)], True),  # it is not off yet
        ([replace(WEB, phase=Phase.KEPT)], True),
        ([replace(WEB, runs=False)], True),  # it should serve, and died: people want to hear of that
        ([replace(WEB, vmid=1150, phase=Phase.BUILDING)], True),  # another one is being made in its place
        ([replace(WEB, name="", phase=None)], True),  # its node is down, and the cluster has forgotten its name
    ],
)
def test_a_machine_is_forgotten_when_it_is_gone_and_never_before(
    platform: Platform, vms: list[Vm], stays: bool
) -> None:
    hosts = after(platform, vms, after(platform, [WEB], []))
    assert ("shop-web-1" in names(hosts)) is stays


def test_after_a_rollback_the_old_machine_is_known_again(platform: Platform) -> None:
    kept = replace(WEB, phase=Phase.KEPT, runs=False)
    hosts = after(platform, [kept, OTHER], after(platform, [WEB], []))
    assert names(hosts) == {"shop", "shop-web-2"}
    hosts = after(platform, [WEB, replace(OTHER, phase=Phase.DRAINING, runs=False)], hosts)
    assert names(hosts) == {"shop", "shop-web-1"}


def test_another_address_or_key_changes_the_host_and_makes_no_second_one(platform: Platform) -> None:
    hosts = after(platform, [WEB], [])
    moved = [replace(host, address="10.9.9.9") if host.name == WEB.name else host for host in hosts]
    changes = compare(platform, [WEB], moved, KEY)
    assert [host.name for host in changes.change.values()] == ["shop-web-1"]
    assert not changes.create
    assert not changes.remove
    assert {host.name for host in compare(platform, [WEB], hosts, "another").change.values()} == {"shop-web-1"}


def test_hosts_of_others_are_left_alone(platform: Platform) -> None:
    by_hand, elsewhere = Host("1", "shop-web-1", address="10.0.0.1"), Host("2", "printer")
    changes = compare(platform, [WEB], [by_hand, elsewhere], KEY)
    assert changes.foreign == ("shop-web-1",)
    assert [host.name for host in changes.create] == ["shop"]
    assert not changes.change
    assert not changes.remove


def test_each_agent_has_a_secret_of_its_own_that_is_shown_nowhere(platform: Platform) -> None:
    found = {host.name: host.psk for host in list_desired_hosts(platform, [WEB, OTHER], KEY)}
    assert len({*found.values()}) == 3
    assert all(len(bytes.fromhex(psk)) == 32 for psk in found.values() if psk)
    changes = compare(platform, [WEB, OTHER], [], KEY)
    assert not [psk for psk in found.values() if psk and psk in f"{changes} {changes!r}"]
    assert str(changes) == "new: shop, shop-web-1, shop-web-2"
    assert str(Changes()) == "as it should be"
