"""The directories on the control node that hold backups and the audit log, and which of them would not outlive it."""

from pathlib import Path

from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.store import get_store_cluster
from thems_jobs.core.schema.platform import Platform

AUDIT_LOG = "audit log"
REMEDY = "Name a mounted share: docs/how-to/backup-and-restore.md#move-backups-off-the-agent"


def list_backup_folders(platform: Platform) -> dict[str, str]:
    """Return the configured directories as {what it holds: path}."""
    database, store = get_cluster_config(platform), get_store_cluster(platform)
    folders = {
        "database backups": database.backup.folder if database and database.backup else "",
        "metadata backups": store.metadata_backup_folder if store else "",
        "log backups": platform.logs.backup_folder if platform.logs else "",
        AUDIT_LOG: platform.audit_folder,
    }
    return {name: folder for name, folder in folders.items() if folder}


def list_agent_only(platform: Platform, directory: Path) -> list[str]:
    """Return what would exist only on a Jenkins agent, such as "log backups". `directory` has the platform file.

    Each agent has its own checkout of that directory. The audit log is also on the log server, if there is one.
    """
    folders = list_backup_folders(platform)
    inside = [name for name, folder in folders.items() if Path(folder).is_relative_to(directory.resolve())]
    is_audit_local = platform.shop and not platform.logs and (AUDIT_LOG in inside or AUDIT_LOG not in folders)
    return [name for name in inside if name != AUDIT_LOG] + ([AUDIT_LOG] if is_audit_local else [])
