"""galera-recover: after a full crash, restart the cluster from the machine with the newest data, named by a person."""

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
    """The machine that a person has named to start the cluster; "" only shows the state."""

    bootstrap: str = ""


def validate(platform: Platform, parameters: Parameters) -> list[str]:
    """Given parameters, return a sentence for each mistake in them."""
    settings = get_cluster_config(platform)
    if settings is None:
        return ["The platform file names no database.cluster: there is nothing to recover."]
    if parameters.bootstrap and find_tier(platform, parameters.bootstrap) != settings.tier:
        form = f"{platform.name}-{settings.tier}-NUMBER"
        return [f"--bootstrap {parameters.bootstrap}: a database machine's name is {form}."]
    return []


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, asked: RefreshScope) -> Facts:
    """Given the previous facts, return the current ones; a full look also reads each machine's last transaction."""
    facts = observe(platform, clients, previous, asked)
    settings = get_cluster_config(platform)
    if settings is None or not (previous is None or asked.full):
        return facts
    told, known = (
        read_member_states(clients, recovery.list_unqueried_machines(facts, settings.tier)),
        facts.get(DatabaseFacts),
    )
    standings = {**known.member_states, **told, **recovery.find_unreadable_machines(facts, settings.tier)}
    return facts.updated(replace(known, member_states=standings))


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Given the facts, return the remaining steps until all machines are members again."""
    return recovery.plan(platform, facts, parameters.bootstrap)


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job(
        "galera-recover", platform, clients, observe_job, partial(plan, platform, parameters), perform_steps
    )
