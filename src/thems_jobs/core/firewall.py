"""The nftables rules of a tier, generated from the ports that its role opens.

The rules are stateless: for TCP, they filter only the packet that opens a connection. So loading them never breaks an
open connection, and there is no connection tracking table that an event could fill.
"""

import re
from collections.abc import Iterable
from ipaddress import IPv4Network, collapse_addresses

from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.registry import RULES
from thems_jobs.core.roles.store import get_s3_proxy_port
from thems_jobs.core.rules import Opening, Source
from thems_jobs.core.schema.platform import ConfigError, Platform, is_address, is_network, list_vips, summarize_networks

DESTINATION = re.compile(r"([\d.]+(?:/\d+)?)(?::([1-9]\d*))?", re.ASCII)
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
# RFC 1918, RFC 6598, link-local (with clouds' metadata services), and multicast
PRIVATE = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "169.254.0.0/16", "224.0.0.0/4")
PROXMOX_PORTS = "8006, 8007"  # Proxmox VE and Backup Server, which often have public IP addresses
_PHP_EGRESS = """\
table inet thems {{
    set php_rejected {{ type ipv4_addr . inet_service; flags dynamic, timeout; timeout 1d; size 1024; }}
    chain php_reject {{
        meta l4proto tcp update @php_rejected {{ ip daddr . tcp dport }}
        meta l4proto tcp counter reject with tcp reset
        counter reject
    }}
    chain php {{
        oif lo accept
        tcp flags & (syn | ack) != syn accept comment "open connections"
        {allowed}
        ip daddr {closed} goto php_reject
        ip6 daddr {{ fc00::/7, fe80::/10, ff00::/8 }} goto php_reject
        tcp dport {{ {proxmox} }} goto php_reject
    }}
    chain output {{
        type filter hook output priority filter; policy accept;
        meta skuid "shop" jump php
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
    table = _TABLE.format(control=elements, openings="\n        ".join(lines))
    return table + _render_php_egress(platform, tier) if platform.tiers[tier].role == "web" else table


def _render_php_egress(platform: Platform, tier: str) -> str:
    """Return the rules that keep PHP's account from private IP addresses and the VMs, except for what it needs."""
    balancing, database = platform.balancing, get_cluster_config(platform)
    ports = [balancing.port, *([balancing.https.port] if balancing.https else [])]
    ports += [get_s3_proxy_port(platform)] if platform.store else []
    needed = [f"{balancing.vip}:{port}" for port in ports] + ([f"{database.vip}:{database.port}"] if database else [])
    needed += [f"{server}:53" for server in platform.tiers[tier].network.dns or ["0.0.0.0/0"]]
    if relay := platform.shop.smtp_relay if platform.shop else "":
        host, _, port = relay.rpartition(":")
        needed.append(relay if is_address(host) else f"0.0.0.0/0:{port}")
    allowed = [
        f"ip daddr {network}{port and f' meta l4proto {{ tcp, udp }} th dport {port}'} accept"
        for network, _, port in (one.partition(":") for one in (*needed, *platform.firewall.php_destinations))
    ]
    closed = _format_set([*map(IPv4Network, PRIVATE), *_list_networks(platform, platform.tiers)])
    return _PHP_EGRESS.format(allowed="\n        ".join(allowed), closed=closed, proxmox=PROXMOX_PORTS)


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
    for text in platform.firewall.php_destinations:
        if not (match := DESTINATION.fullmatch(text)) or not is_network(match[1]) or int(match[2] or 1) > 65535:
            expected = "an IPv4 address or CIDR range with an optional port, such as 10.0.0.5:6379"
            found.append(ConfigError("firewall.php_destinations", repr(text), expected))
    for path, listed in networks.items():
        wrong = [repr(text) for text in listed if ":" in text or not is_network(text)] if listed else ["none"]
        found += [ConfigError(path, text, "an IPv4 address or CIDR range, such as 192.0.2.0/24") for text in wrong]
    return found
