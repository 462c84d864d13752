"""What `init` derives from its answers and the cluster: network, storage, VMIDs and the platform file's keys.

Each `parse_…` and `choose_…` function raises ValueError with a sentence that says what is expected.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Interface, IPv4Network

from thems_jobs.core.facts import Storage
from thems_jobs.core.preset import MIN_ADDRESSES, SIZES, VMID_COUNT, list_tiers
from thems_jobs.core.schema.platform import Network, is_address
from thems_jobs.core.validation import HOST, NAME

MAX_ADDRESSES = 125  # that a preset uses
FIRST_VMID, VMID_STEP = 9000, 1000  # far above the VMIDs that Proxmox suggests to people
PARTS = ("https", "store", "monitoring")
EMAIL = re.compile(rf"[A-Za-z0-9._%+-]+@{HOST.pattern}\.[A-Za-z]{{2,}}")
BLOCK = re.compile(
    r"(?P<first>[\d.]+)( ?- ?(?P<last>[\d.]+))?(/(?P<prefix>\d+))?( via (?P<gateway>[\d.]+)| vlan (?P<vlan>\d+))*"
)
BLOCK_HINT = "a free block such as 192.0.2.64/26 or 192.0.2.100-192.0.2.150"
SUBNET_HINT = "for another subnet, add its gateway and any VLAN: 10.20.0.0/24 via 10.20.0.1 vlan 20"


@dataclass(frozen=True)
class Member:
    """A Proxmox node. `is_local`: it serves the endpoint that was asked."""

    name: str
    address: str
    is_online: bool
    is_local: bool


@dataclass(frozen=True)
class Bridge:
    """A bridge, or a VNet of the SDN `zone`. `cidr` and `gateway` are the node's own on it, or ""."""

    name: str
    cidr: str
    gateway: str
    zone: str


@dataclass(frozen=True)
class Block:
    """A range of IP addresses as the user gave it. `prefix` is None for a range without one."""

    first: IPv4Address
    last: IPv4Address
    prefix: int | None
    gateway: IPv4Address | None
    vlan: int | None

    def __contains__(self, address: IPv4Address) -> bool:
        return self.first <= address <= self.last


def parse_domain(text: str) -> str:
    """Return the shop's URL for a domain or a URL. A domain gets https://."""
    found = re.fullmatch(rf"(?P<scheme>https?://)?(?P<host>{HOST.pattern})(?P<port>:\d+)?/?", text.lower())
    if not found or "." not in found["host"] or is_address(found["host"]):
        raise ValueError(f"found {text!r}, expected a domain such as shop.example.com (international ones as xn--…).")
    return f"{found['scheme'] or 'https://'}{found['host']}{found['port'] or ''}"


def parse_email(text: str) -> str:
    """Return a valid email address."""
    if not EMAIL.fullmatch(text):
        raise ValueError(f"found {text!r}, expected an email address.")
    return text


def parse_size(text: str) -> str:
    """Return the name of a size."""
    if text not in SIZES:
        raise ValueError(f"found {text!r}, expected small or large.")
    return text


def parse_name(text: str) -> str:
    """Return a valid name for a platform."""
    if not NAME.fullmatch(text):
        raise ValueError(f"found {text!r}, expected at most 30 lower-case letters, digits and dashes.")
    return text


def parse_part(text: str) -> str:
    """Return the name of a part that a preset can leave out."""
    if text not in PARTS:
        raise ValueError(f"found {text!r}, expected one of {', '.join(PARTS)}.")
    return text


def parse_block(text: str) -> Block:
    """Parse `CIDR` or `FIRST-LAST[/PREFIX]`, optionally followed by `via GATEWAY` and `vlan TAG`."""
    found = BLOCK.fullmatch(" ".join(text.lower().split()))
    try:
        if not found or not (found["last"] or found["prefix"]):
            raise ValueError(text)  # noqa: TRY301 - one message for all
        first = IPv4Address(found["first"])
        subnet = IPv4Network((first, int(found["prefix"] or 32)), strict=False)
        last = IPv4Address(found["last"]) if found["last"] else subnet.broadcast_address
        gateway = IPv4Address(found["gateway"]) if found["gateway"] else None
    except ValueError:
        raise ValueError(f"found {text!r}, expected {BLOCK_HINT}; {SUBNET_HINT}.") from None
    if last < first:
        raise ValueError(f"the block ends at {last}, before its first address.")
    if not found["last"] and first != subnet[0]:
        raise ValueError(f"a /{subnet.prefixlen} starts at {subnet[0]}; to start at {first}, write a range FIRST-LAST.")
    prefix, vlan = (int(found[name]) if found[name] else None for name in ("prefix", "vlan"))
    return Block(first, last, prefix, gateway, vlan)


def select_bridges(bridges: Sequence[Bridge], name: str) -> list[Bridge]:
    """Return the named bridge, or all if `name` is "". `bridges` are those that all nodes have."""
    if not (usable := [bridge for bridge in bridges if name in ("", bridge.name)]):
        shared = ", ".join(bridge.name for bridge in bridges) or "none"
        raise ValueError(f"{f'{name} is not' if name else 'no bridge is'} on all nodes, which share: {shared}.")
    return usable


def choose_network(block: Block, usable: Sequence[Bridge]) -> Network:
    """Return the network for a block, on one of the result of `select_bridges`."""
    own = [(one, IPv4Interface(one.cidr).network) for one in usable if one.cidr and block.vlan is None]
    if inside := [(bridge, subnet) for bridge, subnet in own if block.first in subnet]:
        bridge, subnet = inside[0]
        gateway = block.gateway or (IPv4Address(bridge.gateway) if bridge.gateway else None)
    elif block.gateway is None or block.prefix is None:
        known = ", ".join(f"{subnet} on {bridge.name}" for bridge, subnet in own) or "none"
        where = f"VLAN {block.vlan} is unknown" if block.vlan else f"{block.first} is in no subnet of a node ({known})"
        raise ValueError(f"{where}; {SUBNET_HINT}.")
    elif len(usable) > 1:
        raise ValueError(f"the block could be on any of {', '.join(one.name for one in usable)}: choose with --bridge.")
    else:
        bridge, subnet, gateway = usable[0], IPv4Network((block.first, block.prefix), strict=False), block.gateway
    if gateway is None or gateway not in subnet:
        raise ValueError(f"the VMs need a gateway in {subnet}: add it, as in `via {subnet[1]}`.")
    addresses = _trim_block(block, subnet, gateway)
    return Network(bridge.name, addresses, subnet.prefixlen, str(gateway), vlan=block.vlan, zone=bridge.zone or None)


def _trim_block(block: Block, subnet: IPv4Network, gateway: IPv4Address) -> str:
    """Return the block as FIRST-LAST, without the subnet's ends, the gateway, and what a preset would not use."""
    if block.last not in subnet:
        raise ValueError(f"the block ends at {block.last}, outside the subnet {subnet}.")
    first, last = max(int(block.first), int(subnet[0]) + 1), min(int(block.last), int(subnet[-1]) - 1)
    if first <= int(gateway) <= last:
        parts = (first, int(gateway) - 1), (int(gateway) + 1, last)
        first, last = max(parts, key=lambda part: part[1] - part[0])
    if (count := max(0, last - first + 1)) < MIN_ADDRESSES:
        raise ValueError(f"the block has {count} usable IP addresses, expected at least {MIN_ADDRESSES}.")
    return f"{IPv4Address(first)}-{IPv4Address(min(last, first + MAX_ADDRESSES - 1))}"


def describe_conflicts(taken: Mapping[str, str]) -> str:
    """Return one sentence on the addresses of a block that are in use. `taken` says by whom, by address."""
    named = [f"{address} ({taken[address]})" for address in sorted(taken, key=IPv4Address)]
    more = f" and {len(named) - 5} more" if len(named) > 5 else ""
    return f"the block is in use at {', '.join(named[:5])}{more}; expected a free one."


def list_storages(storages: Collection[Storage], nodes: Collection[str]) -> list[Storage]:
    """Return the storages for VM disks that are active on all nodes, the best first: shared, then with most room.

    Each is the row of the node with the least free space.
    """
    rows = [one for one in storages if one.node in nodes and one.active and "images" in one.content]
    by_name = {row.name: [one for one in rows if one.name == row.name] for row in rows}
    found = [min(seen, key=lambda one: one.free_mib) for seen in by_name.values() if len(seen) == len(nodes)]
    return sorted(found, key=lambda one: (not one.shared, -one.free_mib, one.name))


def choose_storage(name: str, usable: Sequence[Storage]) -> str:
    """Return the named storage, or the best one if `name` is "". `usable` is the result of `list_storages`."""
    names = [storage.name for storage in usable]
    if not names:
        raise ValueError("no storage for disk images is active on all nodes: add one, or choose fewer with --node.")
    if name and name not in names:
        raise ValueError(f"found {name!r}, expected a storage for disk images on all nodes: {', '.join(names)}.")
    return name or names[0]


def choose_image_storage(storages: Collection[Storage], nodes: Collection[str]) -> str:
    """Return the storage for the cloud image: one that holds files on all nodes, preferably one that takes imports."""
    rows = [one for one in storages if one.node in nodes and one.active and one.content & {"import", "iso"}]
    found = [row for row in rows if sum(one.name == row.name for one in rows) == len(nodes)]
    if not found:
        raise ValueError("no storage for ISO images or imports, such as `local`, is active on all nodes: add one.")
    return min(found, key=lambda one: ("import" not in one.content, one.name != "local", one.name)).name


def choose_dns_servers(given: Sequence[str], of_node: Sequence[str]) -> tuple[str, ...]:
    """Return the DNS servers for the VMs: the given ones, or else those of a node that VMs can use too."""
    usable = tuple(given or (one for one in of_node if is_address(one) and not IPv4Address(one).is_loopback))
    if not usable:
        found = ", ".join(of_node) or "no DNS server"
        raise ValueError(f"the nodes use {found}, which VMs cannot use; name the VMs' DNS server.")
    return usable


def choose_first_vmid(taken: Collection[int]) -> int:
    """Return the first VMID of a free block."""
    used = {vmid - vmid % VMID_STEP for vmid in taken if vmid % VMID_STEP < VMID_COUNT}
    return next(first for first in range(FIRST_VMID, 10**9, VMID_STEP) if first not in used)


def describe_size(name: str, without: Collection[str]) -> str:
    """Return the totals of a size's baseline, such as "13 VMs, 22 cores, 29 GiB of memory, 464 GiB of disk"."""
    sizes = [SIZES[name].tiers[tier] for tier in list_tiers(without)]
    vms = [size for size in sizes for _ in range(size.baseline)]
    cores, mib, gib = (sum(getattr(vm, key) for vm in vms) for key in ("cores", "memory_mib", "disk_gib"))
    return f"{len(vms)} VMs, {cores} cores, {mib / 1024:.0f} GiB of memory, {gib:,} GiB of disk"
