"""The registry of roles and their rules. This is the only list of roles."""

from collections.abc import Mapping, Sequence

from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import PlanFragment, Step
from thems_jobs.core.roles import balancer, monitor, proxy, web
from thems_jobs.core.roles.database import rules as database
from thems_jobs.core.roles.store import rules as store
from thems_jobs.core.rules import RoleRules, TierUsages
from thems_jobs.core.schema.platform import Platform

RULES: dict[str, RoleRules] = {
    "balancer": balancer.RULES,
    "web": web.RULES,
    "proxy": proxy.RULES,
    "database": database.RULES,
    "store": store.RULES,
    "monitor": monitor.RULES,
}


def compute_tier_usages(platform: Platform, facts: Facts) -> TierUsages:
    """Return each tier's current usage according to its role, by tier name."""
    return {name: RULES[tier.role].compute_usage(platform, facts, name) for name, tier in platform.tiers.items()}


def collect_role_additions(
    platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]
) -> list[PlanFragment]:
    """Return the steps, gates and warnings that each of the platform's roles adds to a plan."""
    there = dict.fromkeys(tier.role for tier in platform.tiers.values())
    return [RULES[role].plan_additions(platform, facts, steps, targets) for role in there]
