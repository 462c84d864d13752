"""What each kind of machine adds to observing and performing. This is the only list of roles here."""

from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles import balancer, database, monitor, proxy, store, web

# They observe in this order: first those that know their own machines, then those that also know about others.
EFFECTS: dict[str, Effects] = {
    "database": database.EFFECTS,
    "store": store.EFFECTS,
    "proxy": proxy.EFFECTS,
    "balancer": balancer.EFFECTS,
    "web": web.EFFECTS,
    "monitor": monitor.EFFECTS,
}


def get_effects(platform: Platform, tier: str) -> Effects:
    """Given a tier, return its role's actions."""
    return EFFECTS[platform.tiers[tier].role]
