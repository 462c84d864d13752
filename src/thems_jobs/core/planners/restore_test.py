"""The plan that verifies the latest backup by restoring it on a temporary VM."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.roles.database.backups import check_backup_storage
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform


def plan(platform: Platform, facts: Facts) -> Plan:
    """Return the remaining steps to verify the latest backup. Raise ValueError if backups are not configured."""
    settings, newest = get_cluster_config(platform), facts.get(DatabaseFacts).backup
    if settings is None or settings.backup is None:
        raise ValueError("a restore test needs database.cluster.backup")
    if isinstance(newest, Unknown):
        return Plan(refusals=check_backup_storage(settings.backup, facts, ""))
    if newest is None:
        missing = Refusal(
            "backup-missing", str(settings.backup), "there is no backup", "at least one", "Run thems-jobs backup."
        )
        return Plan(refusals=(missing,))
    work = None if newest.proved_at else Step(Action.VERIFY_BACKUP, "", note=newest.name)
    plan = plan_temporary_vms(platform, facts, (settings.tier,), work, f"to verify backup {newest.name}")
    finding = f"Nothing to do: the latest backup, {newest.path}, is already verified."
    return replace(plan, finding=finding, done=f"backup {newest.name} is verified")
