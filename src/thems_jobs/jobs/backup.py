"""backup: copy all data of the database, the names of all objects in the store, and the logs, change or no change."""

from dataclasses import dataclass, replace
from functools import partial

from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, RefreshScope
from thems_jobs.core.machines import gates
from thems_jobs.core.plan import Plan
from thems_jobs.core.roles import monitor, store
from thems_jobs.core.roles.database import backups
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform

NOTHING_TO_BACK_UP = (
    "The platform file names no database.cluster, no store.cluster.names_folder and no logs.backup_folder: "
    "there is nothing to copy."
)


@dataclass(frozen=True)
class Parameters:
    """A copy that was finished after `since` (unix time) is new enough."""

    since: float


def validate(platform: Platform, if_older_hours: float = 0) -> list[str]:
    """Given a platform and the option, return a sentence for each mistake."""
    settings, cluster = get_cluster_config(platform), store.get_store_cluster(platform)
    others = (cluster and cluster.names_folder) or (platform.logs and platform.logs.backup_folder)
    if settings is None and not others:
        return [NOTHING_TO_BACK_UP]
    if settings and settings.backup is None:
        return ["The platform file names no database.cluster.backup: there is no place for a copy."]
    if not 0 <= if_older_hours <= 24 * 365:
        return [f"--if-older {if_older_hours:g}: expected a number of hours, at most a year."]
    return []


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, asked: RefreshScope) -> Facts:
    """Given the previous facts, return the current ones, with the times of the last copies of names and logs."""
    facts = observe(platform, clients, previous, asked)
    if isinstance(names := clients.names.find_latest() if clients.names else None, Backup):
        facts = facts.updated(replace(facts.get(store.StoreFacts), metadata_backed_up_at=names.at))
    if isinstance(logs := clients.log_copies.find_latest() if clients.log_copies else None, Backup):
        facts = facts.updated(replace(facts.get(monitor.LogServerFacts), backed_up_at=logs.at))
    return facts


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Given the facts, return the copies to make, if there are none yet that are new enough."""
    since, ours = parameters.since, get_cluster_config(platform) is not None
    data = backups.plan(platform, facts, since) if ours else Plan(refusals=(*gates.check_record(platform, facts),))
    names, logs = store.plan_metadata_backup(platform, facts, since), monitor.plan_log_backup(platform, facts, since)
    notes = names.notes + logs.notes
    return replace(
        data, steps=data.steps + names.steps + logs.steps, changes=data.changes + names.changes + logs.changes,
        notes=notes, finding=data.finding or " ".join(notes) or "Nothing to do: all copies are new enough.",
    )  # fmt: skip


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Given a platform and its clients, return the job for the runner."""
    return build_job("backup", platform, clients, observe_job, partial(plan, platform, parameters), perform)
