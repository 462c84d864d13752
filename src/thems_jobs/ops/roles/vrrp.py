"""What all tiers with a VIP share: the variables for the Ansible role `vrrp`, and the switchover."""

from collections.abc import Mapping
from typing import Any

from thems_jobs.clients.haproxy.vip import Switchover
from thems_jobs.core.facts import Facts, Machine, Unknown
from thems_jobs.core.schema.platform import Platform, Tier, list_addresses
from thems_jobs.ops.clients import Clients


def build_variables(tier: Tier, address: str, router_id: int) -> dict[str, Any]:
    """Return the keepalived variables for a tier whose VMs share the VIP `address`."""
    return {
        "vrrp_address": address,
        "vrrp_prefix": tier.network.prefix,
        "vrrp_router_id": router_id,
        "vrrp_machines": list(list_addresses(tier.network)),
    }


def switch_over(
    platform: Platform, clients: Clients, facts: Facts, machine: Machine, vip: str, views: Mapping[str, object],
    sessions_s: int = 0,
) -> None:  # fmt: skip
    """Move the VIP from a VM to a peer. `views` has the state of the tier's VMs by name, or Unknown.

    A VM whose state is unknown is assumed neither to hold the VIP nor to take it.
    """
    if isinstance(views.get(machine.name), Unknown):
        return
    known = {name for name, view in views.items() if not isinstance(view, Unknown)} & facts.machines.keys()
    peers = {name: facts.machines[name].address for name in sorted(known - {machine.name})}
    keep_s = round(platform.timeouts.drain_s + platform.timeouts.stop_s) + sessions_s
    clients.balancers.switch_over(Switchover(vip, machine.name, machine.address, peers, keep_s, sessions_s))
