"""Whether the newest backup is any good: a database is started from it, on a machine that is there for nothing else."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.roles.database.backups import check_backup_storage
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform


def plan(platform: Platform, facts: Facts) -> Plan:
    """Return the remaining steps until a database was started from the newest backup, on a machine of its own."""
    settings, newest = get_cluster_config(platform), facts.get(DatabaseFacts).backup
    if settings is None or settings.backup is None:
        raise ValueError("a restore test on a platform that has no place for backups")
    if isinstance(newest, Unknown):
        return Plan(refusals=check_backup_storage(settings.backup, facts, ""))
    if newest is None:
        missing = Refusal(
            "backup-missing", str(settings.backup), "there is no backup", "at least one", "Make one: thems-jobs backup."
        )
        return Plan(refusals=(missing,))
    work = None if newest.proved_at else Step(Action.PROVE, "", note=newest.name)
    plan = plan_temporary_vms(platform, facts, (settings.tier,), work, f"to start a database from {newest.name}")
    return replace(plan, finding=f"Nothing to do: a database was started from {newest.path}, the newest backup.")
