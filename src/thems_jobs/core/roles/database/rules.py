"""Rules for database nodes: members of one Galera cluster, behind proxies that send all writes to one of them."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.machines.identity import group_by_tier
from thems_jobs.core.plan import Action, PlanFragment, Step, merge_fragments
from thems_jobs.core.roles import proxy
from thems_jobs.core.roles.database import (
    backups,
    cluster_gates,
    galera,
    passwords,
    predict,
    reads,
    shop_tls,
    validation,
)
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import (
    can_rejoin_concurrently,
    choose_writer,
    compute_max_standby_s,
    find_writers,
    get_cluster_config,
    has_joined,
    has_no_sessions,
    is_bootstrapped,
    is_in_cluster,
    is_unresponsive_member,
)
from thems_jobs.core.rules import MachineUsage, Opening, RoleRules, Source, TierUsage, compute_backend_usage
from thems_jobs.core.schema.platform import Platform, Tier


def compute_usage(platform: Platform, facts: Facts, tier: str) -> TierUsage:
    """Return how the proxies use the members, and each node's membership in the cluster."""
    declared = get_cluster_config(platform)
    if declared is None:
        return TierUsage()
    tables, cluster = proxy.get_backend_lists(facts), facts.get(DatabaseFacts).cluster
    return TierUsage(
        machines={
            machine.name: _machine_usage(platform, facts, machine, tables) for machine in facts.list_machines(tier)
        },
        front=declared.proxy_tier,
        front_label="the proxies",
        backend_lists=tables,
        joins=True,
        bootstrapped=is_bootstrapped(platform, facts),
        majority=galera.compute_majority(cluster.expected) if cluster else 0,
        needs_all=True,
    )


def _machine_usage(platform: Platform, facts: Facts, machine: Machine, tables: proxy.BackendLists) -> MachineUsage:
    """Return a node's usage. A donor counts as healthy, although the proxies take it out of rotation."""
    name, is_member = machine.name, has_joined(facts, machine.name)
    behind = compute_backend_usage(tables, name)
    down = "" if not behind.weights else "the proxies report it down"
    return replace(
        behind,
        preferred=choose_writer(platform, facts) == name,
        member=True if is_member else None if is_unresponsive_member(facts, name) else False,
        can_rejoin_concurrently=can_rejoin_concurrently(facts, machine),
        must_leave_cluster=machine.joining or is_in_cluster(facts, name),
        goes_last=name in find_writers(facts),
        quiet=has_no_sessions(facts, name),
        health="ok" if is_member or proxy.is_up(tables, name) else down,
    )


def plan_additions(platform: Platform, facts: Facts, steps: Sequence[Step], targets: Mapping[str, int]) -> PlanFragment:
    """Return what the cluster adds to a plan: a backup before members leave, password and CA rotation, its gates.

    A plan that only undrains VMs is not refused.
    """
    declared = get_cluster_config(platform)
    if declared is None:
        return PlanFragment()
    steps_of = group_by_tier(platform, steps)
    own = [*steps_of.get(declared.tier, []), *steps_of.get(declared.proxy_tier, [])]
    copied = backups.plan_backup_before_removal(platform, facts, steps)
    changed = passwords.plan_password_rotation(platform, facts, steps, targets)
    checks = cluster_gates.list_cluster_conditions(platform, facts, own, targets)
    forward = any(step.action is not Action.UNDRAIN for step in steps)
    closed = cluster_gates.check_cluster_gates(platform, facts, own, checks) if forward else []
    trusted = shop_tls.plan_ca_change(platform, facts, steps, targets)
    notes = reads.describe_resize(platform, facts, targets) if own else ()
    return merge_fragments([copied, changed, trusted, PlanFragment(refusals=tuple(closed), checks=checks, notes=notes)])


_RECOVERY = frozenset({Action.FORBID_BOOTSTRAP})


def list_openings(platform: Platform, tier: Tier) -> list[Opening]:
    """Return the ports of a database node. Web servers read from the nodes directly."""
    cluster, clients = get_cluster_config(platform), ("proxy", "web", "database", Source.CONTROL)
    return [
        *([Opening((cluster.port,), clients, "MySQL")] if cluster else []),
        Opening((4444, 4567, 4568), ("database",), "Galera SST, replication and IST (TLS)"),
        Opening((tier.health.port,), clients, "health check"),
    ]


RULES = RoleRules(
    compute_usage=compute_usage, plan_additions=plan_additions, predict=predict.predict, keeps_data=True,
    list_openings=list_openings,
    odd_size_reason="a Galera cluster of even size loses quorum if it splits in half",
    compute_max_standby_s=compute_max_standby_s, validate=validation.validate, conditions=galera.CONDITIONS,
    optional_gates={  # checked by galera-recover, and by every job for nodes that it joins
        "recovery-unreadable": ("every database node can be read", _RECOVERY),
        "recovery-uuids-differ": ("all have data of one cluster", _RECOVERY),
        "recovery-newer-data": ("no database node is ahead of the cluster", _RECOVERY),
        "recovery-still-primary": ("no cluster is running", _RECOVERY),
        "recovery-not-confirmed": ("the bootstrap node is confirmed", _RECOVERY),
    },
)  # fmt: skip
