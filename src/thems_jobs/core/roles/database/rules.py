"""Database machines: members of one Galera cluster, behind proxies that send all writes to one of them."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.machines.identity import by_tier
from thems_jobs.core.plan import Action, Part, Step, together
from thems_jobs.core.platform import Platform
from thems_jobs.core.roles import proxy
from thems_jobs.core.roles.database import backups, cluster_gates, cluster_model, galera, passwords, settings
from thems_jobs.core.roles.database.facts import Databases
from thems_jobs.core.roles.database.members import (
    founded,
    in_a_cluster,
    joined,
    lasts_s,
    quiet,
    returns,
    settings_of,
    silent,
    to_write,
    writers,
)
from thems_jobs.core.rules import Rules, TierUse, Use, use_behind


def use(platform: Platform, facts: Facts, tier: str) -> TierUse:
    """Given the facts, return how the proxies use the members, and how far each has joined the cluster."""
    declared = settings_of(platform)
    if declared is None:
        return TierUse()
    tables, cluster = proxy.tables(facts), facts.of(Databases).cluster
    return TierUse(
        machines={machine.name: _use_of(platform, facts, machine, tables) for machine in facts.of_tier(tier)},
        front=declared.proxy_tier,
        front_called="the proxies",
        views=tables,
        joins=True,
        founded=founded(platform, facts),
        majority=galera.majority(cluster.expected) if cluster else 0,
        needs_all=True,
    )


def _use_of(platform: Platform, facts: Facts, machine: Machine, tables: proxy.Tables) -> Use:
    """While a member gives its data to another, the proxies do not use it; it is healthy all the same."""
    name, is_member = machine.name, joined(facts, machine.name)
    behind = use_behind(tables, name)
    down = "" if not behind.weights else "the proxies report it down"
    return replace(
        behind,
        preferred=to_write(platform, facts) == name,
        member=True if is_member else None if silent(facts, name) else False,
        returns=returns(facts, machine),
        takes_part=machine.joining or in_a_cluster(facts, name),
        goes_last=name in writers(facts),
        quiet=quiet(facts, name),
        health="ok" if is_member or proxy.is_up(tables, name) else down,
    )


def adds(platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]) -> Part:
    """Given a plan's steps, return what the cluster adds: a backup before members leave, and its gates.

    Steps that restore capacity pass these gates.
    """
    declared = settings_of(platform)
    if declared is None:
        return Part()
    steps_of = by_tier(platform, steps)
    mine = [*steps_of.get(declared.tier, []), *steps_of.get(declared.proxy_tier, [])]
    copied = backups.before_leaving(platform, facts, steps)
    changed = passwords.in_turn(platform, facts, steps, targets)
    checks = cluster_gates.checks(platform, facts, mine, targets)
    forward = any(step.action is not Action.RESTORE for step in steps)
    closed = cluster_gates.closed(platform, facts, mine, checks) if forward else []
    return together([copied, changed, Part(refusals=tuple(closed), checks=checks)])


_RECOVERY = frozenset({Action.FORBID_BOOTSTRAP})

RULES = Rules(
    use=use, adds=adds, after=cluster_model.after, odd="if an even database cluster splits in half, it stops",
    keeps_data=True, lasts_s=lasts_s, mistakes=settings.mistakes, conditions=galera.CONDITIONS,
    seldom={  # checked by galera-recover, and by every job for machines that it joins
        "recovery-unreadable": ("every database machine can be read", _RECOVERY),
        "recovery-uuids-differ": ("all have data of one cluster", _RECOVERY),
        "recovery-newer-data": ("no machine is ahead of the cluster", _RECOVERY),
        "recovery-still-primary": ("no cluster is running", _RECOVERY),
        "recovery-not-confirmed": ("a person has named the machine", _RECOVERY),
    },
)  # fmt: skip
