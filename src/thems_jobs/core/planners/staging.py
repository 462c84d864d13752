"""New releases are tried before visitors get them: on a spare web machine, with a copy of the database on another one.

The copy is the newest backup. So a trial costs the serving machines nothing, and nothing that it does can reach them.
"""

from dataclasses import replace

from thems_jobs.core.facts import Facts
from thems_jobs.core.plan import Action, Plan, Step, add_predecessors
from thems_jobs.core.planners.temporary_vms import plan_temporary_vms
from thems_jobs.core.roles.database import backups
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.schema.platform import Platform

STAGING_REASON = "to try the new release with a copy of the database"
NO_BACKUP_WARNING = (
    "The new release is not tried first: that takes a backup, and the platform file names no place for any."
)


def prepend_staging_test(platform: Platform, facts: Facts, release: str, rest: Plan) -> Plan:
    """Given the steps that bring a release to all web machines, put its trial before them, unless that is over.

    A first installation has nothing to lose, and the release from before has proved itself. Spare machines that an
    earlier trial has left are removed in any case.
    """
    delivered, settings = facts.known_record.delivered, get_cluster_config(platform)
    if settings is None:
        return rest
    over = not delivered.release or release in (delivered.release, delivered.before, delivered.tried)
    if settings.backup is None:
        return rest if over else replace(rest, warnings=(*rest.warnings, NO_BACKUP_WARNING))
    work = None if over else Step(Action.TRY, "", note=release)
    tried = plan_temporary_vms(platform, facts, (settings.tier, platform.balancing.web_tier), work, STAGING_REASON)
    if not over and not isinstance(facts.get(DatabaseFacts).backup, Backup):
        tried = _merge_plans(backups.plan(platform, facts, 0.0), Action.BACKUP, tried, Action.TRY)
    return _merge_plans(tried, Action.TRY, rest, Action.PUBLISH)  # the release is unpacked meanwhile


def _merge_plans(one: Plan, until: Action, other: Plan, later: Action) -> Plan:
    """Return one plan of two: this action of the other one waits until that of the first is done."""
    done = frozenset(step.key for step in one.steps if step.action is until)
    return replace(
        other,
        steps=(*one.steps, *(add_predecessors(step, done) if step.action is later else step for step in other.steps)),
        refusals=(*one.refusals, *other.refusals),
        changes=(*one.changes, *other.changes),
        warnings=(*one.warnings, *other.warnings),
        slots={**one.slots, **other.slots},
    )
