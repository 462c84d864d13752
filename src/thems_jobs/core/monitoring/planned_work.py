"""Planned work: what a run explains, so that health checks do not report it.

A run takes a VM out of the phase `serving` before it disturbs it. So a fault of a serving VM is never planned.
"""

from dataclasses import replace

from thems_jobs.core.config_digest import has_old_secrets
from thems_jobs.core.facts import Facts, Machine, Phase
from thems_jobs.core.plan import Condition
from thems_jobs.core.roles.database import galera
from thems_jobs.core.roles.database.cluster_gates import ALLOWED_DURING_BACKUP
from thems_jobs.core.roles.database.facts import Cluster
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.core.schema.platform import Platform


def list_unfinished(facts: Facts) -> list[Machine]:
    """Return the VMs that are on their way into or out of service."""
    return [m for m in facts.machines.values() if m.phase is not Phase.SERVING and not (m.idle or m.temporary)]


def list_in_work(facts: Facts) -> list[Machine]:
    """Return the unfinished VMs while a run holds the lease; otherwise []."""
    return list_unfinished(facts) if facts.active_lease else []


def is_tier_in_work(facts: Facts, tier: str) -> bool:
    """Return whether a run adds, removes or upgrades a VM of the tier."""
    return any(machine.tier == tier for machine in list_in_work(facts))


def is_restore_running(facts: Facts) -> bool:
    """Return whether `restore` holds the lease. It alone stops database nodes without changing their phase."""
    return facts.active_lease is not None and facts.active_lease.work == "restore"


def list_awaiting_secrets(facts: Facts) -> set[str]:
    """Return the names of the serving VMs that a rotation has not reached yet."""
    serving = (m for m in facts.machines.values() if m.phase is Phase.SERVING and m.tier in facts.configurations)
    return {machine.name for machine in serving if has_old_secrets(facts, machine)}


def is_store_key_in_work(platform: Platform, facts: Facts) -> bool:
    """Return whether a run may be rotating the S3 key. The storage VMs get it last, and refuse the jobs until then."""
    roles = {platform.tiers[facts.machines[name].tier].role for name in list_awaiting_secrets(facts)}
    return facts.active_lease is not None and "store" in roles


def evaluate_galera_health(
    settings: DatabaseCluster, cluster: Cluster, facts: Facts, allow: galera.Allowed = ()
) -> tuple[Condition, ...]:
    """Return the cluster's conditions. Those that fail only because of planned work are unchecked."""
    strict = galera.evaluate_conditions(settings, cluster, galera.PlannedOperation(), allow)
    if facts.active_lease is None:
        return strict
    allow = {*allow, *_list_explained(settings, cluster, facts)}
    members = {  # a former donor is Joined while it catches up
        name: replace(member, state=galera.DONOR)
        for name, member in galera.select_reachable_members(cluster).items()
        if member.state == galera.JOINED
    }
    cluster = replace(cluster, members={**cluster.members, **members})
    lenient = galera.evaluate_conditions(settings, cluster, galera.PlannedOperation(), allow)
    return tuple(
        replace(check, ok=None, measured=f"{check.measured} (planned)") if check.ok is False and other.ok else check
        for check, other in zip(strict, lenient, strict=True)
    )


def _list_explained(settings: DatabaseCluster, cluster: Cluster, facts: Facts) -> set[tuple[str, str]]:
    """Return the (reference, subject) pairs that the run with the lease explains."""
    members, is_in_work = galera.select_reachable_members(cluster), is_tier_in_work(facts, settings.tier)
    donors = [
        name for name, member in members.items()
        if member.busy or (is_in_work and member.state in (galera.DONOR, galera.JOINED))
    ]  # fmt: skip
    has_joiner = any(machine.joining for machine in list_in_work(facts) if machine.tier == settings.tier)
    return {
        ("galera-majority", f"tier {settings.tier}"),  # members come and go one at a time
        *(("galera-placement", name) for name in cluster.members),
        *(("proxies-disagree", name) for name in cluster.moving),
        *((reference, name) for reference in ALLOWED_DURING_BACKUP for name in donors),
        *(("galera-lagging", name) for name in members if donors or has_joiner),  # flow control pauses all members
    }
