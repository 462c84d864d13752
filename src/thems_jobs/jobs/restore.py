"""restore: give the whole database cluster the data of a backup that a person has named."""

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
    """The name of a backup, "" to list them all; `since`: go back to it again unless that was done after this time."""

    name: str = ""
    since: float = 0.0


def validate(platform: Platform) -> list[str]:
    """Given a platform, return why it has no backups to go back to."""
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None:
        return ["The platform file names no database.cluster.backup: there are no backups."]
    return []


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, asked: RefreshScope) -> Facts:
    """Given the previous facts, return the current ones, with the state that every database's own program tells."""
    facts, settings = observe(platform, clients, previous, asked), get_cluster_config(platform)
    if settings and (previous is None or asked.full or asked.touched):
        there = [machine for machine in facts.list_machines(settings.tier) if machine.exists]
        told = read_member_states(clients, [machine for machine in there if machine.reachable])
        backups = require_database_clients(clients).backups
        known = facts.get(DatabaseFacts)
        copies = backups.list_backups() if backups and not isinstance(known.backup, Unknown) else ()
        facts = facts.updated(replace(known, all_member_states=told, backups=copies))
    return facts


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Given the facts, return the remaining steps until all members have the backup's data."""
    return restore.plan(platform, facts, parameters.name, parameters.since)


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job("restore", platform, clients, observe_job, partial(plan, platform, parameters), perform_steps)
