"""The plan of a load test: a temporary web server, and a temporary database from the latest backup."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.roles.database.backups import check_backup_storage
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform


def plan(platform: Platform, since: float, facts: Facts) -> Plan:
    """Return the remaining steps to a result from after `since` (Unix time). Raise ValueError without backups."""
    settings, newest, record = get_cluster_config(platform), facts.get(DatabaseFacts).backup, facts.known_record
    if settings is None or settings.backup is None:
        raise ValueError("a load test needs database.cluster.backup")
    if isinstance(newest, Unknown):
        return Plan(refusals=check_backup_storage(settings.backup, facts, ""))
    if newest is None or not (record.delivered.release or isinstance(facts.record, Unknown)):
        remedy = (
            "Run thems-jobs backup." if record.delivered.release else "Run thems-jobs wordpress-update, then backup."
        )
        found = "there is no backup of the shop"
        return Plan(refusals=(Refusal("backup-missing", str(settings.backup), found, "at least one", remedy),))
    work = None if record.capacity and record.capacity.at >= int(since) else Step(Action.LOAD_TEST, "")
    tiers = (settings.tier, platform.balancing.web_tier)
    note = f"The live release runs with the backup {newest.name}. The shop gets no request, order or email"
    return replace(plan_temporary_vms(platform, facts, tiers, work, "for the load test"), notes=(note,) if work else ())
