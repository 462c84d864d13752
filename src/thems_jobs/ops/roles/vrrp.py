"""The variables for the Ansible role `vrrp`, which all tiers with a VIP share."""

from typing import Any

from thems_jobs.core.schema.platform import Tier, list_addresses


def build_variables(tier: Tier, address: str, router_id: int) -> dict[str, Any]:
    """Return the keepalived variables for a tier whose VMs share the VIP `address`."""
    return {
        "vrrp_address": address,
        "vrrp_prefix": tier.network.prefix,
        "vrrp_router_id": router_id,
        "vrrp_machines": list(list_addresses(tier.network)),
    }
