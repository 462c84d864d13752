"""The `restore-test` command: restore the latest backup on a temporary VM, replay the binlog, and check all tables."""

import random
from collections.abc import Mapping, Sequence
from functools import partial

from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts
from thems_jobs.core.job import Job, StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners import restore_test
from thems_jobs.core.roles.database import archive, replay
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_local_iso
from thems_jobs.errors import Refused, StepFailed, ThemsError, Transient
from thems_jobs.ops import binlog_archive
from thems_jobs.ops.binlog_archive import Replay
from thems_jobs.ops.clients import Clients, build_job, require_database_clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform


def perform_steps(
    platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results by step key."""
    if steps[0].action is not Action.VERIFY_BACKUP:
        return perform(platform, clients, steps, facts)
    try:
        return {step.key: StepResult(message=_verify_backup(platform, clients, facts, step)) for step in steps}
    except ThemsError as error:
        return {step.key: StepResult(error) for step in steps}


def _verify_backup(platform: Platform, clients: Clients, facts: Facts, step: Step) -> str:
    """Restore and check the latest backup on the temporary VM, then mark it as verified."""
    databases, machine = require_database_clients(clients), facts.machines[step.target]
    newest = facts.get(DatabaseFacts).backup
    if databases.backups is None or not isinstance(newest, Backup) or newest.name != step.note:
        raise Transient(machine.name, f"{step.note} is no longer the newest backup.")
    if prepared := _prepare_random_replay(platform, clients, facts, newest):
        tables, _ = binlog_archive.run_replay(clients, machine, prepared)
        count = humanize.format_count(prepared.transactions, "transaction")
        more = f" after replaying {count}, to {format_local_iso(prepared.at, platform.time_zone)}"
    else:
        with databases.backups.open_backup(newest) as content:
            tables, more = databases.machines.verify_backup(machine.name, machine.address, content), ""
    databases.backups.mark_verified(newest, tables)
    return f"all {tables} tables of {newest.name} are intact{more}"


def _prepare_random_replay(platform: Platform, clients: Clients, facts: Facts, backup: Backup) -> Replay | None:
    """Return a replay from the backup to a random moment; None if it was taken without a binlog.

    Raise StepFailed if the archive since the backup has a gap, or a damaged segment that no other replaces.
    """
    backups, start = binlog_archive.get_backups(clients), next(iter(backup.positions), None)
    if backups is None or backups.binlogs is None or start is None:
        return None
    binlog_archive.try_collecting(clients, binlog_archive.list_members(platform, facts))
    segments = backups.binlogs.list_segments(archive.compute_listing_start(start, backup))
    reach = archive.find_reach(start, archive.join_segments(segments))
    target = replay.Target(random.randint(int(start.at), int(reach.until)))  # noqa: S311 - no secret
    route = replay.find_route(start, backup, segments, target)
    try:
        if route is None or not reach.is_last:
            reason = f"it has a gap after {backup.name}"
            raise replay.build_gap_refusal(reason, reach.until, start, backup, platform.time_zone)
        return binlog_archive.read_route(backups, route, target, platform.time_zone, lambda *_: None)
    except Refused as error:
        remedy = "Run thems-jobs backup: recovery starts again from there."
        raise StepFailed(error.subject, error.detail, remedy, error.reference) from error


def job(platform: Platform, clients: Clients) -> Job:
    """Build the job for the runner."""
    return build_job("restore-test", platform, clients, observe, partial(restore_test.plan, platform), perform_steps)
