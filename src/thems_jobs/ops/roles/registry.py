"""The side effects of each role. This is the only list of roles in `ops`."""

from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.effects import Effects
from thems_jobs.ops.roles import balancer, database, monitor, proxy, web
from thems_jobs.ops.roles.store import effects as store

EFFECTS: dict[str, Effects] = {
    "database": database.EFFECTS,
    "store": store.EFFECTS,
    "proxy": proxy.EFFECTS,
    "balancer": balancer.EFFECTS,
    "web": web.EFFECTS,
    "monitor": monitor.EFFECTS,
}


def get_effects(platform: Platform, tier: str) -> Effects:
    """Return the side effects of a tier's role."""
    return EFFECTS[platform.tiers[tier].role]
