"""The `backup` command: back up the database, the object metadata and the logs."""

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
from thems_jobs.core.roles.store.seaweedfs import plan_metadata_backup
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops.clients import Clients, build_job
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform

NOTHING_TO_BACK_UP = (
    "The platform file has no database.cluster, store.cluster.metadata_backup_folder or logs.backup_folder: "
    "there is nothing to back up."
)


@dataclass(frozen=True)
class Parameters:
    """Options of `backup`. A backup completed after `since` (Unix time) is recent enough."""

    since: float


def validate(platform: Platform, if_older_hours: float = 0) -> list[str]:
    """Return a message for each error in the backup configuration or in --if-older."""
    settings, cluster = get_cluster_config(platform), store.get_store_cluster(platform)
    others = (cluster and cluster.metadata_backup_folder) or (platform.logs and platform.logs.backup_folder)
    if settings is None and not others:
        return [NOTHING_TO_BACK_UP]
    if settings and settings.backup is None:
        return ["The platform file has no database.cluster.backup: there is nowhere to store backups."]
    if not 0 <= if_older_hours <= 24 * 365:
        return [f"--if-older {if_older_hours:g}: expected a number of hours, at most a year."]
    return []


def observe_job(platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope) -> Facts:
    """Return the current facts, including the times of the latest metadata and log backups."""
    facts = observe(platform, clients, previous, scope)
    if isinstance(metadata := clients.names.find_latest() if clients.names else None, Backup):
        facts = facts.updated(replace(facts.get(store.StoreFacts), metadata_backed_up_at=metadata.at))
    if isinstance(logs := clients.log_copies.find_latest() if clients.log_copies else None, Backup):
        facts = facts.updated(replace(facts.get(monitor.LogServerFacts), backed_up_at=logs.at))
    return facts


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan each backup for which no recent one exists."""
    since, has_cluster = parameters.since, get_cluster_config(platform) is not None
    data = (
        backups.plan(platform, facts, since) if has_cluster else Plan(refusals=(*gates.check_record(platform, facts),))
    )
    metadata, logs = plan_metadata_backup(platform, facts, since), monitor.plan_log_backup(platform, facts, since)
    notes = metadata.notes + logs.notes
    return replace(
        data, steps=data.steps + metadata.steps + logs.steps, changes=data.changes + metadata.changes + logs.changes,
        warnings=data.warnings + metadata.warnings + logs.warnings, notes=notes,
        finding=data.finding or " ".join(notes) or "Nothing to do: all backups are recent enough.",
    )  # fmt: skip


def job(platform: Platform, parameters: Parameters, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job("backup", platform, clients, observe_job, partial(plan, platform, parameters), perform)
