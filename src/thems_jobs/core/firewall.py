"""The nftables rules of a tier, generated from the ports that its role opens.

The rules are stateless: for TCP, they filter only the packet that opens a connection. So loading them never breaks an
open connection, and there is no connection tracking table that an event could fill.
"""

from collections.abc import Iterable
from ipaddress import IPv4Network, collapse_addresses

from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.rules import Opening, Source
from thems_jobs.core.schema.platform import ConfigError, Platform, is_network, list_vips, summarize_networks

SSH = Opening((22,), (Source.CONTROL,), "SSH, keys only")
ZABBIX_AGENT = Opening((10050,), ("monitor", Source.CONTROL), "Zabbix agent (pre-shared key), for passive checks")

# roles/base/templates/firewall.sh.j2 looks up the control node in the set `control`.
_TABLE = """\
table inet thems
delete table inet thems
table inet thems {{
    set control {{ type ipv4_addr; flags interval; {control}}}
    set rejected {{ type ipv4_addr . inet_service; flags dynamic, timeout; timeout 1d; size 1024; }}
    chain input {{
        type filter hook input priority filter; policy drop;
        iif lo accept
        tcp flags & (syn | ack) != syn accept comment "open connections"
        {openings}
        udp sport {{ 53, 123 }} udp dport 32768-65535 accept comment "DNS and NTP responses"
        udp sport . udp dport {{ 123 . 123, 67 . 68, 547 . 546 }} accept comment "ntpd and DHCP responses"
        icmp type {{ echo-request, echo-reply, destination-unreachable, time-exceeded, parameter-problem }} accept
        meta l4proto ipv6-icmp accept comment "includes neighbour discovery"
        meta l4proto tcp update @rejected {{ ip saddr . tcp dport }}
        meta l4proto tcp counter reject with tcp reset
        meta pkttype host counter reject
    }}
}}
"""


def list_common_openings(platform: Platform) -> list[Opening]:
    """Return the ports that every VM opens."""
    return [SSH, ZABBIX_AGENT] if platform.zabbix else [SSH]


def render_rules(platform: Platform, tier: str) -> str:
    """Return the input for `nft -f` that atomically replaces the table `inet thems`, and touches no other table.

    It names every IP address that a tier may use, so it does not depend on which VMs exist.
    """
    own = RULES[platform.tiers[tier].role].list_openings(platform, platform.tiers[tier])
    lines = [line for opening in (*own, *list_common_openings(platform)) for line in _render(platform, opening)]
    lines += [
        f"{extra.protocol} dport {extra.port} ip saddr {_format_set(map(IPv4Network, extra.networks))} accept"
        for extra in platform.firewall.extra_ports
        if not extra.tiers or tier in extra.tiers
    ]
    control = _list_control_networks(platform)
    elements = f"elements = {_format_set(control)}; " if control else ""
    return _TABLE.format(control=elements, openings="\n        ".join(lines))


def _render(platform: Platform, opening: Opening) -> list[str]:
    """Return an opening's rules; [] if the platform has none of its sources."""
    match = f"tcp dport {{ {', '.join(map(str, opening.ports))} }}" if opening.ports else "meta l4proto 112"
    if Source.ANY in opening.sources:
        return [f"{match} accept"]
    tiers = [name for name, tier in platform.tiers.items() if {tier.role, Source.VMS} & {*opening.sources}]
    sources = [_format_set(_list_networks(platform, tiers))] if tiers else []
    sources += ["@control"] if Source.CONTROL in opening.sources else []
    return [f"{match} ip saddr {source} accept" for source in sources]


def _list_networks(platform: Platform, tiers: Iterable[str]) -> list[IPv4Network]:
    """Return every IP address that these tiers may send from: their ranges and their VIPs."""
    vips = {tier: [vip] for tier, vip in list_vips(platform).items()}
    ranges = ([*summarize_networks(platform.tiers[tier].network), *vips.get(tier, [])] for tier in tiers)
    return [IPv4Network(network) for networks in ranges for network in networks]


def _list_control_networks(platform: Platform) -> list[IPv4Network]:
    """Return `firewall.control_networks` without the platform's own IP addresses."""
    left = [IPv4Network(network) for network in platform.firewall.control_networks]
    for own in _list_networks(platform, platform.tiers):
        outside = [network for network in left if not network.subnet_of(own)]
        left = [part for net in outside for part in (net.address_exclude(own) if own.subnet_of(net) else [net])]
    return left


def _format_set(networks: Iterable[IPv4Network]) -> str:
    """Return an nftables set of the fewest ranges. nft rejects elements that overlap."""
    ranges = list[list[IPv4Network]]()
    for network in collapse_addresses(networks):
        if ranges and int(ranges[-1][-1][-1]) + 1 == int(network[0]):
            ranges[-1].append(network)
        else:
            ranges.append([network])
    ends = ((parts[0][0], parts[-1][-1]) for parts in ranges)
    return "{ " + ", ".join(str(first) if first == last else f"{first}-{last}" for first, last in ends) + " }"


def validate(platform: Platform) -> list[ConfigError]:
    """Return the validation errors of the `firewall` section."""
    found, networks = list[ConfigError](), {"firewall.control_networks": platform.firewall.control_networks}
    for index, extra in enumerate(platform.firewall.extra_ports):
        path = f"firewall.extra_ports[{index}]"
        networks[f"{path}.networks"] = extra.networks
        if not 1 <= extra.port <= 65535:
            found.append(ConfigError(f"{path}.port", repr(extra.port), "a port from 1 to 65535"))
        unknown = (tier for tier in extra.tiers if tier not in platform.tiers)
        found += [ConfigError(f"{path}.tiers", repr(tier), f"one of {', '.join(platform.tiers)}") for tier in unknown]
    for path, listed in networks.items():
        wrong = [repr(text) for text in listed if ":" in text or not is_network(text)] if listed else ["none"]
        found += [ConfigError(path, text, "an IPv4 address or CIDR range, such as 192.0.2.0/24") for text in wrong]
    return found
