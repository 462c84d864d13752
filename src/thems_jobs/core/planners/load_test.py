"""The plan of a load test: a temporary web server, and a temporary database from the latest backup."""

from dataclasses import replace

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.load_test import USUAL_STAGES
from thems_jobs.core.plan import Action, Plan, Refusal, Step
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.roles.database.backups import check_backup_storage
from thems_jobs.core.roles.database.facts import DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform


def plan(platform: Platform, since: float, facts: Facts, stage_s: float = 0.0) -> Plan:
    """Return the remaining steps to a result from after `since` (Unix time). Raise ValueError without backups.

    `stage_s` is the length of a stage, for the estimate; 0 if it is unknown.
    """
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
    is_measured = record.capacity and record.capacity.at >= int(since)
    work = None if is_measured else Step(Action.LOAD_TEST, "", assumed_s=USUAL_STAGES * stage_s)
    steps = plan_temporary_vms(platform, facts, (settings.tier, platform.balancing.web_tier), work, "for the load test")
    note = f"A staging copy runs the live release with backup {newest.name}. The live shop gets no request"
    return replace(steps, notes=(note,) if work else (), done="the capacity is measured")
