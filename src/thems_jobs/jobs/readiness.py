"""Collects the proof for the readiness list: backups, the offsite replica, and scheduled runs."""

from collections.abc import Sequence

from thems_jobs.core.checks import Check, Result, has_passed
from thems_jobs.core.facts import Unknown
from thems_jobs.core.readiness import Proof, check_readiness
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError
from thems_jobs.jobs.store_replicate import fetch_synced_at
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import check_scheduled_runs


def add_readiness(platform: Platform, clients: Clients, checks: Sequence[Check]) -> tuple[Check, ...]:
    """Return `doctor`'s checks, and the readiness list unless they ended early. Before `up`, no proof is asked for."""
    if not (has_passed(checks) or any(check.name == "VMs" for check in checks)):
        return tuple(checks)
    is_built = not any(check.name == "VMs" and check.result is Result.NEXT_STEP for check in checks)
    return (*checks, *check_readiness(platform, fetch_proof(platform, clients) if is_built else None))


def fetch_proof(platform: Platform, clients: Clients) -> Proof:
    """Ask the backup storage, the replica and the log server. What does not respond is unknown: nothing is raised."""
    now = clients.clock.now()
    return Proof(now, _list_backups(clients), fetch_synced_at(platform), check_scheduled_runs(platform, clients, now))


def _list_backups(clients: Clients) -> tuple[Backup, ...] | Unknown | None:
    backups = clients.databases.backups if clients.databases else None
    try:
        return backups.list_backups() if backups else None
    except ThemsError as error:
        return Unknown(error.detail)
