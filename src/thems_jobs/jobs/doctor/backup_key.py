"""The check that the backup key opens the newest database backup."""

from collections.abc import Sequence
from pathlib import Path

from thems_jobs.clients.backups import Backups, Bucket
from thems_jobs.clients.s3 import Objects
from thems_jobs.core.checks import Check, run_guarded
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.retention import RetentionPolicy
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.schema.store import Store

REMEDY = (
    "Restore the file from your copy; an old key belongs below the new one. If it is lost for good, "
    "take a new backup now: thems-jobs backup"
)


def check_backup_key(platform: Platform, name: str, store: Store, endpoints: Sequence[str]) -> list[Check]:
    """Check the key against the newest backup in `store`, the object storage or its replica. [] if it has none."""
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None or not settings.backup.bucket:
        return []
    prefix, key_file = f"{platform.name}-{settings.tier}-", Path(settings.backup.encryption_key_file)
    bucket = Bucket(Objects(store, settings.backup.bucket, endpoints), prefix, key_file)

    def check() -> list[Check]:
        if not (backups := Backups(bucket, prefix, RetentionPolicy()).list_backups()):
            return []
        opens = bucket.can_decrypt(backups[0].name)
        measured = f"{key_file} {'decrypts' if opens else 'does not decrypt'} the newest backup, {backups[0].name}."
        return [Check(name, opens, measured, "the key with which the backups were encrypted", REMEDY)]

    return run_guarded(name, check, needed=False)
