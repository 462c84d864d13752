"""The `restore` command: restore the Galera cluster from a backup that the operator names."""

from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.plan import Plan
from thems_jobs.core.roles.database import restore
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job, require_database_clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.offline_databases import perform_steps
from thems_jobs.ops.roles.database import read_member_states


@dataclass(frozen=True)
class Parameters:
    """The backup to restore ("" lists all). A restore of it after `since` (Unix time) is not repeated."""

    name: str = ""
    since: float = 0.0


def validate(platform: Platform) -> list[str]:
    """Return an error message if the platform has no database backups."""
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None:
        return ["The platform file has no database.cluster.backup: there are no backups."]
    return []


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
    """Return the current facts, including the backups and the state that thems-galera reports on each node."""
    facts, settings = observe(platform, clients, previous, scope), get_cluster_config(platform)
    if settings and (previous is None or scope.full or scope.touched):
        there = [machine for machine in facts.list_machines(settings.tier) if machine.exists]
        states = read_member_states(clients, [machine for machine in there if machine.reachable])
        backups = require_database_clients(clients).backups
        known = facts.get(DatabaseFacts)
        available = backups.list_backups() if backups and not isinstance(known.backup, Unknown) else ()
        facts = facts.updated(replace(known, all_member_states=states, backups=available))
    return facts


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until all members have the backup's data."""
    return restore.plan(platform, facts, parameters.name, parameters.since)


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job("restore", platform, clients, observe_job, partial(plan, platform, parameters), perform_steps)
