"""Detection of other hosts at the IP addresses that the platform may take next."""

import re
from collections.abc import Collection, Iterator, Mapping

from thems_jobs.clients.proxmox import Resources, VmConfig, VmRow
from thems_jobs.core.facts import Machine
from thems_jobs.core.machines.identity import get_address, is_declared, list_unused_vips
from thems_jobs.core.machines.image import choose_build_address
from thems_jobs.core.schema.platform import Network, Platform, list_addresses
from thems_jobs.errors import ThemsError
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.ownership import is_switched_off

RESPONDS = "another host responds there"


def may_run(machine: Machine) -> bool:
    """Return False for a VM that is intentionally powered off, which saves a two-second probe."""
    return not machine.idle or machine.running


def find_taken_addresses(
    platform: Platform, clients: Clients, resources: Resources, machines: Collection[Machine]
) -> dict[str, str]:
    """Return what else uses the platform's free IP addresses and its VIPs that no VM can hold yet, by IP address.

    Probing an unused address takes two seconds.
    """
    networks = {address: tier.network for tier in platform.tiers.values() for address in list_addresses(tier.network)}
    networks |= {vip: platform.tiers[tier].network for tier, vip in list_unused_vips(platform, machines).items()}
    free = sorted(networks.keys() - {machine.address for machine in machines if may_run(machine)})
    responses, declared = clients.clock.map_parallel(
        lambda call: call(),
        (
            lambda: dict(zip(free, clients.clock.map_parallel(clients.ssh.is_reachable_after_arp, free), strict=True)),
            lambda: find_declared_addresses(platform, clients, resources, {at: networks[at] for at in free}),
        ),
    )
    return {**{address: RESPONDS for address in free if responses[address]}, **declared}


def find_build_address(platform: Platform, tier: str, resources: Resources) -> str:
    """Return the IP address for a new build VM of the tier. See `choose_build_address`."""
    in_use, switched_off = set[str](), set[str]()
    for vm in resources.vms:
        if vm.pool == platform.proxmox.pool and not vm.template and is_declared(platform, vm.name):
            (switched_off if is_switched_off(platform, vm) else in_use).add(get_address(platform, vm.name))
    return choose_build_address(platform.tiers[tier], in_use, switched_off)


def get_configured_address(config: VmConfig) -> str:
    """Return the first IP address that cloud-init gives a VM; "" if it has none."""
    return next((address for address, _, _ in _list_interfaces(config)), "")


def find_build_conflict(
    platform: Platform, clients: Clients, resources: Resources, tier: str, is_first: bool
) -> dict[str, str]:
    """Return {the tier's IP address for template builds: what else uses it}, or {} if it is free.

    After the first observation of a run, only the build VM can have just released the IP address.
    """
    address, network = find_build_address(platform, tier, resources), platform.tiers[tier].network
    declared = find_declared_addresses(platform, clients, resources, {address: network}) if is_first else {}
    probe = clients.ssh.is_reachable_after_arp if is_first else clients.ssh.is_reachable
    return declared or ({address: RESPONDS} if probe(address) else {})


def list_responding(taken: Mapping[str, str]) -> list[str]:
    """Return those of the `taken` IP addresses that respond, and that no VM outside the pool explains."""
    return [address for address, what in taken.items() if what == RESPONDS]


def find_declared_addresses(
    platform: Platform, clients: Clients, resources: Resources, wanted: Mapping[str, Network]
) -> dict[str, str]:
    """Return which VM outside the pool, running or not, gets one of the `wanted` IP addresses from cloud-init.

    Only the same bridge and VLAN count. A VM that cannot be read is skipped, so that it cannot block a run.
    """

    def fetch(row: VmRow) -> VmConfig | None:
        try:
            return clients.proxmox.fetch_config(row.node, row.vmid)
        except ThemsError:
            return None

    rows = [vm for vm in resources.vms if vm.kind == "qemu" and not vm.template and vm.pool != platform.proxmox.pool]
    nodes = sorted({row.node for row in rows} & {node.name for node in resources.nodes.values() if node.online})
    reachable = dict(zip(nodes, clients.clock.map_parallel(clients.proxmox.is_node_reachable, nodes), strict=True))
    rows = [row for row in rows if reachable.get(row.node)]
    return {
        address: f"VM {row.vmid} ({config.name}) is configured for it"
        for row, config in zip(rows, clients.clock.map_parallel(fetch, rows), strict=True)
        if config
        for address, bridge, vlan in _list_interfaces(config)
        if address in wanted and (bridge, vlan) == (wanted[address].bridge, str(wanted[address].vlan or ""))
    }


def _list_interfaces(config: VmConfig) -> Iterator[tuple[str, str, str]]:
    """Yield (IPv4 address, bridge, VLAN tag or "") for each interface that cloud-init configures; see qm.conf(5)."""
    for option, text in config.options.items():
        if option.startswith("ipconfig") and (address := re.search(r"\bip=([\d.]+)/", text)):
            nic = dict(re.findall(r"(\w+)=([^,]*)", config.options.get(option.replace("ipconfig", "net"), "")))
            yield address[1], nic.get("bridge", ""), nic.get("tag", "")
