"""The staging test of a new release: a temporary web server, and a temporary database from the latest backup.

The test puts no load on the serving VMs and cannot affect them.
"""

from dataclasses import replace

from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action, Plan, Step, add_predecessors
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.roles.database import backups
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform

STAGING_REASON = "to test the new release on staging"
NO_BACKUP_WARNING = "The new release is not tested on staging: that needs a backup, and backups are not configured."


def prepend_staging_test(platform: Platform, facts: Facts, release: str, rest: Plan, skip: bool = False) -> Plan:
    """Return the deployment plan `rest` preceded by the release's staging test, if it still needs one.

    The first release and the previous release are not tested, nor any with `skip`. Temporary VMs left by an earlier
    test are always removed.
    """
    delivered, settings = facts.known_record.delivered, get_cluster_config(platform)
    if settings is None:
        return rest
    over = skip or not delivered.release or release in (delivered.release, delivered.before, delivered.tried)
    if settings.backup is None:
        return rest if over else replace(rest, warnings=(*rest.warnings, NO_BACKUP_WARNING))
    work = None if over else Step(Action.TEST_RELEASE, "", note=release)
    tried = plan_temporary_vms(platform, facts, (settings.tier, platform.balancing.web_tier), work, STAGING_REASON)
    if not over and not isinstance(facts.get(DatabaseFacts).backup, Backup):
        tried = _merge_plans(backups.plan(platform, facts, 0.0), Action.BACKUP, tried, Action.TEST_RELEASE)
    return _merge_plans(tried, Action.TEST_RELEASE, rest, Action.PUBLISH)  # the release is unpacked meanwhile


def _merge_plans(one: Plan, until: Action, other: Plan, later: Action) -> Plan:
    """Merge two plans, so that the `later` steps of `other` wait for the `until` steps of `one`."""
    done = frozenset(step.key for step in one.steps if step.action is until)
    return replace(
        other,
        steps=(*one.steps, *(add_predecessors(step, done) if step.action is later else step for step in other.steps)),
        refusals=(*one.refusals, *other.refusals),
        changes=(*one.changes, *other.changes),
        warnings=(*one.warnings, *other.warnings),
        slots={**one.slots, **other.slots},
    )
