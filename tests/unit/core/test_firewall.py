"""Who the generated rules admit, and the validation of the `firewall` section. tests/lab loads the rules."""

import re
from dataclasses import replace
from ipaddress import IPv4Address

import pytest

from tests.support.ports_reference import make_full_platform
from thems_jobs.core import firewall
from thems_jobs.core.schema.firewall import ExtraPort, FirewallConfig
from thems_jobs.core.schema.platform import list_addresses
from thems_jobs.core.schema.store import Store

PLATFORM = make_full_platform()


def render(tier: str, settings: FirewallConfig) -> str:
    return firewall.render_rules(replace(PLATFORM, firewall=settings), tier)


def is_control_node(rules: str, address: str) -> bool:
    elements = re.search(r"elements = \{ (.*?) \}", rules)
    ranges = [part.split("-") for part in elements[1].split(", ")] if elements else []
    return any(IPv4Address(ends[0]) <= IPv4Address(address) <= IPv4Address(ends[-1]) for ends in ranges)


@pytest.mark.parametrize("networks", [("0.0.0.0/0",), ("10.0.0.0/8", "10.77.0.0/16", "10.77.1.12")])
def test_no_vm_and_no_vip_counts_as_a_control_node(networks: tuple[str, ...]) -> None:
    rules = render("web", FirewallConfig(networks))
    own = [address for tier in PLATFORM.tiers.values() for address in list_addresses(tier.network)]
    assert [address for address in (*own, "10.77.0.10", "10.77.0.30") if is_control_node(rules, address)] == []
    assert all(is_control_node(rules, address) for address in ("10.77.0.1", "10.77.1.10", "10.77.1.61"))
    assert is_control_node(rules, "192.0.2.1") == ("0.0.0.0/0" in networks)


def test_control_networks_within_a_tier_leave_a_set_without_elements() -> None:
    assert "set control { type ipv4_addr; flags interval; }" in render("web", FirewallConfig(("10.77.1.12",)))


def test_a_port_is_open_to_the_whole_range_and_the_vip_of_its_clients() -> None:
    assert "tcp dport { 80 } ip saddr { 10.77.0.10, 10.77.2.11-10.77.2.19 } accept" in render("web", FirewallConfig())


def test_an_extra_port_is_open_only_on_its_tiers() -> None:
    settings = FirewallConfig(extra_ports=(ExtraPort(161, ("192.0.2.0/24", "192.0.2.7"), ("web",), "udp"),))
    assert "udp dport 161 ip saddr { 192.0.2.0-192.0.2.255 } accept" in render("web", settings)
    assert "dport 161" not in render("lb", settings)


@pytest.mark.parametrize(
    ("settings", "path"),
    [
        (FirewallConfig(()), "control_networks"),
        *((FirewallConfig(php_destinations=(text,)), "php_destinations") for text in ("redis", "10.0.0.1:0", "::1")),
        (FirewallConfig(("2001:db8::/32",)), "control_networks"),
        (FirewallConfig(("192.0.2.1/24",)), "control_networks"),
        (FirewallConfig(extra_ports=(ExtraPort(0, ("192.0.2.1",)),)), "extra_ports[0].port"),
        (FirewallConfig(extra_ports=(ExtraPort(9100, ("jenkins",)),)), "extra_ports[0].networks"),
        (FirewallConfig(extra_ports=(ExtraPort(9100, ("192.0.2.1",), ("webs",)),)), "extra_ports[0].tiers"),
    ],
)
def test_a_wrong_setting_is_named(settings: FirewallConfig, path: str) -> None:
    assert [error.path for error in firewall.validate(replace(PLATFORM, firewall=settings))] == [f"firewall.{path}"]


@pytest.mark.parametrize("store", [PLATFORM.store, Store("key", endpoint="https://s3.example.com")])
def test_web_servers_reach_the_s3_proxy_of_any_store(store: Store) -> None:
    rules = firewall.render_rules(replace(PLATFORM, store=store), "lb")
    assert "tcp dport { 8333 } ip saddr { 10.77.1.11-10.77.1.60 } accept" in rules


def test_only_web_servers_filter_php_and_allow_its_listed_destinations() -> None:
    settings = FirewallConfig(php_destinations=("10.1.0.0/24", "10.2.0.5:6379"))
    rules = render("web", settings)
    assert "ip daddr 10.1.0.0/24 accept" in rules
    assert "ip daddr 10.2.0.5 meta l4proto { tcp, udp } th dport 6379 accept" in rules
    assert "skuid" not in render("lb", settings)
