"""The variables for the Ansible role `vrrp`, which balancers and proxies share."""

from typing import Any

from thems_jobs.core.schema.platform import Tier, list_addresses


def build_variables(tier: Tier, address: str, router_id: int) -> dict[str, Any]:
    """Given a tier whose machines share an address, return the variables that they need for it."""
    return {
        "vrrp_address": address,
        "vrrp_prefix": tier.network.prefix,
        "vrrp_router_id": router_id,
        "vrrp_machines": list(list_addresses(tier.network)),
    }
