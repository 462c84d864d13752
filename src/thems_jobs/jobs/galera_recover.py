"""The `galera-recover` command: bootstrap Galera after a full outage, from the node that the operator names."""

from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.plan import Plan
from thems_jobs.core.roles.database import recovery
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.offline_databases import perform_steps
from thems_jobs.ops.roles.database import read_member_states


@dataclass(frozen=True)
class Parameters:
    """The database node to bootstrap from, which must have the latest data; "" only shows the state."""

    bootstrap: str = ""


def validate(platform: Platform, parameters: Parameters) -> list[str]:
    """Return a message for each invalid option."""
    settings = get_cluster_config(platform)
    if settings is None:
        return ["The platform file has no database.cluster: there is nothing to recover."]
    if parameters.bootstrap and find_tier(platform, parameters.bootstrap) != settings.tier:
        form = f"{platform.name}-{settings.tier}-NUMBER"
        return [f"--bootstrap: found {parameters.bootstrap!r}, expected a database node's name, {form}."]
    return []


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
    """Return the current facts. A full refresh also reads each database node's last committed transaction."""
    facts = observe(platform, clients, previous, scope)
    settings = get_cluster_config(platform)
    if settings is None or not (previous is None or scope.full):
        return facts
    states = read_member_states(clients, recovery.list_unqueried_machines(facts, settings.tier))
    known = facts.get(DatabaseFacts)
    member_states = {**known.member_states, **states, **recovery.find_unreadable_machines(facts, settings.tier)}
    return facts.updated(replace(known, member_states=member_states))


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until all database nodes have rejoined the cluster."""
    return recovery.plan(platform, facts, parameters.bootstrap)


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job(
        "galera-recover", platform, clients, observe_job, partial(plan, platform, parameters), perform_steps
    )
