"""What the services on the VMs report. All roles are observed in parallel, so a run waits only for the slowest."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any

from thems_jobs.core.facts import Facts, Phase
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.machines.failover import add_failover_problem
from thems_jobs.core.roles import registry
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.roles.registry import EFFECTS
from thems_jobs.ops.roles.vrrp import observe_failover

OBSERVED_FIELDS = ("machines", "configurations", "seen")  # of Facts: the mappings that an observer may change


def observe_roles(
    platform: Platform, clients: Clients, facts: Facts, scope: RefreshScope | None, roles: Collection[str] | None
) -> Facts:
    """Run the roles' observers, then update each VM's health and the time since which a draining VM is idle."""
    there = {tier.role for tier in platform.tiers.values() if roles is None or tier.role in roles}
    observers = [effects.observe for role, effects in EFFECTS.items() if role in there]
    observers += [observe_failover] if roles is None else []
    results = clients.clock.map_parallel(lambda observe: observe(platform, clients, facts, scope), observers)
    has_news = any(result is not facts for result in results)
    if not has_news and scope and not any(step.action.about.polls_peers for step in scope.waits):
        return facts
    seen = merge_facts(facts, results)
    tiers = registry.compute_tier_usages(platform, seen)
    uses = {name: tiers[machine.tier].get(name) for name, machine in seen.machines.items()}
    serving = {name: uses[name].health for name, machine in seen.machines.items() if machine.phase is Phase.SERVING}
    serving = {name: add_failover_problem(seen, name, health) for name, health in serving.items()}
    leaving = [name for name, machine in seen.machines.items() if machine.phase is Phase.DRAINING]
    machines = {name: replace(m, health=serving.get(name) or m.health) for name, m in seen.machines.items()}
    quiet_since = {name: seen.quiet_since.get(name, seen.at) for name in leaving if uses[name].quiet}
    return replace(seen, machines=machines, quiet_since=quiet_since)


def merge_facts(before: Facts, results: Sequence[Facts]) -> Facts:
    """Return `before` with the entries that each result has added or changed. In a conflict, the later one wins."""
    merged = dict[str, Any]()
    for name in OBSERVED_FIELDS:
        old = getattr(before, name)
        entries = [entry for result in results for entry in getattr(result, name).items()]
        merged[name] = {**old, **{key: value for key, value in entries if value != old.get(key)}}
    return replace(before, **merged)
