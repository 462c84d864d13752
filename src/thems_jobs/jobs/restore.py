"""The `restore` command: restore the shop from a backup, or from the result of a replay."""

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.humanize import format_count
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.outcome import ExitCode, Outcome
from thems_jobs.core.plan import Action, Plan, Step
from thems_jobs.core.roles.database import archive, restore
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.orders import Order, describe_loss, format_csv, summarize_loss
from thems_jobs.core.roles.database.replay import TRANSACTION_ID, Target
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.shop.history import RecoveryFacts
from thems_jobs.core.times import TimeParseError, parse_date_time, parse_duration
from thems_jobs.errors import ThemsError
from thems_jobs.jobs.purge import clear_caches
from thems_jobs.ops import binlog_archive, offline_databases, reopen
from thems_jobs.ops.clients import Clients, build_job, require_database_clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.roles.database import fetch_lost_orders, read_member_states
from thems_jobs.ops.roles.web import observe_releases

TIME_HINT = "a day and a time, for example 2026-12-01 22:59:30, or with its zone 2026-12-01T22:59:30+01:00"
BACKUP_NAME = re.compile(r"[A-Za-z0-9][\w.-]{0,199}", re.ASCII)
TABLE = re.compile(r"[\w$][\w$-]{0,63}")
SUCCESS = (ExitCode.OK, ExitCode.DEGRADED)
LOSS_FILE = "lost-orders.csv"


@dataclass(frozen=True)
class Parameters:
    """A backup's name ("" lists all) or a target. A restore of it after `since` (Unix time) is not repeated.

    In a failover, the running database is not the lost one, so nothing is read from it. After a drill, the shop
    stays closed and contacts nobody.
    """

    source: Target | str = ""
    since: float = 0.0
    is_failover: bool = False
    is_drill: bool = False


@dataclass
class Loss:
    """The orders that a run has lost, as read just before it stopped the database; None if it has not read them."""

    orders: list[Order] | None = None


def validate(platform: Platform) -> list[str]:
    """Return an error message if the platform has no database backups."""
    settings = get_cluster_config(platform)
    if settings is None or settings.backup is None:
        return ["The platform file has no database.cluster.backup: there are no backups."]
    return []


def parse_source(platform: Platform, name: str, to: str, before: str) -> tuple[Target | str, list[str]]:
    """Return what BACKUP, --to or --before names ("" if none is given), and a message for each error."""
    if sum(map(bool, (name, to, before))) > 1:
        return "", ["BACKUP, --to and --before exclude each other: give one of them."]
    if name and not BACKUP_NAME.fullmatch(name):
        return "", [f"BACKUP: found {name!r}, expected a name from thems-jobs restore --list."]
    if before:
        found = TRANSACTION_ID.fullmatch(before.strip().lower())
        problem = f"--before: found {before!r}, expected an ID from thems-jobs binlog list, such as 3f2a9c1e:48213."
        return (Target(cluster=found[1], gtid=int(found[2])), []) if found else ("", [problem])
    try:
        return Target(int(parse_date_time(to, platform.time_zone, TIME_HINT))) if to else name, []
    except TimeParseError as error:
        return "", [f"--to: {error}."]


def parse_period(platform: Platform, since: str, until: str, now: float) -> tuple[tuple[float, float], list[str]]:
    """Return --since and --until, each a time or a duration before `now`, as Unix times; and the errors."""
    times, problems = list[float](), list[str]()
    for option, text in (("--since", since), ("--until", until or "0m")):
        is_time = text.strip()[4:5] == "-"
        try:
            times.append(parse_date_time(text, platform.time_zone) if is_time else now - parse_duration(text))
        except TimeParseError as error:
            hint = "" if is_time else f", or {TIME_HINT}"
            problems.append(f"{option}: {error}{hint}.")
    if not problems and times[0] > times[1]:
        problems.append(f"--since: found {since!r}, expected a time before {'--until' if until else 'now'}.")
    return (now, now) if problems else (times[0], times[1]), problems


def validate_export(file: Path | None, tables: Sequence[str], has_source: bool) -> list[str]:
    """Return a message for each error in --export and --table."""
    problems = [f"--table: found {name!r}, expected one table's name." for name in tables if not TABLE.fullmatch(name)]
    if file is None:
        return problems + ["--table needs --export FILE: a restore always replaces all tables."] * bool(tables)
    if not has_source:
        problems.append("--export needs a BACKUP, --to or --before.")
    if file.exists() or not os.access(file.parent, os.W_OK):
        problems.append(f"--export: found {str(file)!r}, expected a new file in a directory that can be written to.")
    return problems


def describe_recovery_window(platform: Platform, clients: Clients, backups: Sequence[Backup]) -> str:
    """Return a sentence on all recovery windows in the archive, or "" if there is none."""
    location = binlog_archive.get_backups(clients)
    segments = location.binlogs.list_segments() if location and location.binlogs else []
    windows = archive.describe_windows(archive.list_windows(backups, segments), platform.time_zone)
    return f"With --to, the archive reaches any second {windows}." if windows and segments else ""


def add_result(platform: Platform, source: Target | str, loss: Loss, clients: Clients, outcome: Outcome) -> Outcome:
    """Say what a finished replay or restore has done, which orders it has lost, and how to undo it."""
    backups = require_database_clients(clients).backups
    if outcome.exit not in SUCCESS or not outcome.steps or backups is None:
        return outcome
    with suppress(ThemsError):  # `restore --list` shows the backups later
        message, advice = restore.describe_result(backups.list_backups(), source, platform.time_zone)
        outcome = replace(outcome, message=message, advice=advice)
    if loss.orders is None:
        return outcome
    listed = (f"All lost orders are in {clients.report / LOSS_FILE}",) if clients.report and loss.orders else ()
    return replace(
        outcome, message=f"{outcome.message} {summarize_loss(loss.orders)}", advice=(*listed, *outcome.advice),
        plan=replace(outcome.plan, notes=tuple(describe_loss(loss.orders))),
    )  # fmt: skip


def add_export_hint(file: Path, _clients: Clients, outcome: Outcome) -> Outcome:
    """Add to a finished export's message how to load it."""
    if outcome.exit not in SUCCESS or not file.exists():
        return outcome
    load = f"{'zcat' if file.suffix == '.gz' else 'cat'} {shlex.quote(str(file))} | thems-jobs db shell"
    return replace(outcome, message=f"Exported. `{load}` adds the missing tables and rows to the shop.")


def observe_job(
    source: Target | str, platform: Platform, clients: Clients, previous: Facts | None, scope: RefreshScope
) -> Facts:
    """Return the current facts, including the backups, each node's state, and the orders that would be lost."""
    facts, settings = observe(platform, clients, previous, scope), get_cluster_config(platform)
    if settings and (previous is None or scope.full or scope.touched):
        there = [machine for machine in facts.list_machines(settings.tier) if machine.exists]
        states = read_member_states(clients, [machine for machine in there if machine.reachable])
        backups = require_database_clients(clients).backups
        known = facts.get(DatabaseFacts)
        available = backups.list_backups() if backups and not isinstance(known.backup, Unknown) else ()
        facts = facts.updated(replace(known, all_member_states=states, backups=available))
    known = facts.get(DatabaseFacts)
    backup = restore.find_backup(known.backups, source)
    if backup and previous is None:
        facts = facts.updated(replace(known, loss=tuple(describe_loss(_fetch_loss(platform, clients, facts, backup)))))
        facts = facts.updated(reopen.observe_release(platform, clients, facts, backup.point_at))
    elif previous:
        facts = facts.updated(replace(known, loss=previous.get(DatabaseFacts).loss)).updated(
            previous.get(RecoveryFacts)
        )
    if facts.get(RecoveryFacts).deployment and not facts.known_record.delivered.release:  # `observe` skips them then
        return observe_releases(platform, clients, facts, None if previous is None or scope.full else scope)
    return facts


def observe_backups(
    parameters: Parameters,
    damage: dict[str, str],
    platform: Platform,
    clients: Clients,
    previous: Facts | None,
    scope: RefreshScope,
) -> Facts:
    """Return the facts of `observe_job`, having read the backups that the plan relies on.

    `damage` keeps the results by backup name, so that a run reads each backup once.
    """
    facts = observe_job(parameters.source, platform, clients, previous, scope)
    backups = require_database_clients(clients).backups
    while True:
        facts = facts.updated(replace(facts.get(DatabaseFacts), damage=dict(damage)))
        unread = restore.find_unread_backup(platform, facts, parameters.source, parameters.since)
        if unread is None or backups is None:
            return facts
        damage[unread.name] = backups.find_damage(unread)


def _fetch_loss(platform: Platform, clients: Clients, facts: Facts, backup: Backup) -> list[Order] | None:
    last_kept = backup.recovery.last_order if backup.recovery and backup.recovery.orders is not None else None
    return fetch_lost_orders(platform, clients, facts, backup.data_at, last_kept)


def perform_steps(
    parameters: Parameters, loss: Loss, platform: Platform, clients: Clients, steps: Sequence[Step], facts: Facts
) -> Mapping[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results by step key."""
    backup, step = restore.find_backup(facts.get(DatabaseFacts).backups, parameters.source), steps[0]
    assert backup  # noqa: S101 - otherwise there are no steps
    try:
        if step.action is Action.STOP_DB and not parameters.is_failover:
            _save_loss(loss, platform, clients, facts, backup)
        if step.action is Action.BOOTSTRAP and backup.is_restoring:
            reopen.keep_shop_out(platform, clients, facts.machines[step.target], is_out=True)
        if step.action is Action.RETURN_RELEASE:
            return {step.key: reopen.return_release(platform, clients, facts, parameters.is_drill)}
        if step.action is Action.ACTIVATE_RELEASE:  # without a smoke test: there is no database
            clients.releases.activate(step.target, facts.machines[step.target].address, step.note, known=True)
            return {step.key: StepResult()}
        if step.action is Action.REOPEN:
            if loss.orders is None and not parameters.is_failover:  # an earlier run has stopped the database
                _list_loss(loss, clients, reopen.read_lost_orders(clients, backup))
            return {step.key: _reopen(parameters, platform, clients, facts, backup)}
    except ThemsError as error:
        return {one.key: StepResult(error) for one in steps}
    results = offline_databases.perform_steps(platform, clients, steps, facts)
    if step.action is Action.STOP_DB:
        binlog_archive.try_collecting(clients, [facts.machines[one.target] for one in steps])
    return results


def _save_loss(loss: Loss, platform: Platform, clients: Clients, facts: Facts, backup: Backup) -> None:
    """Just before the nodes stop, read the lost orders again: buyers go on."""
    if (orders := _fetch_loss(platform, clients, facts, backup)) is not None:
        reopen.save_state(platform, clients, facts, backup, orders)
        _list_loss(loss, clients, orders)


def _list_loss(loss: Loss, clients: Clients, orders: list[Order] | None) -> None:
    loss.orders = orders
    if clients.report and orders is not None:
        with suppress(OSError):  # the report fails too, and says so
            (clients.report / LOSS_FILE).write_text(format_csv(orders))


def _reopen(parameters: Parameters, platform: Platform, clients: Clients, facts: Facts, backup: Backup) -> StepResult:
    """Open the shop, bring its deleted uploads back, and record that the restore is complete."""
    warnings = reopen.reopen(platform, clients, facts, backup, parameters.is_drill)
    count, failures = reopen.revive_uploads(platform, backup.point_at)
    stale = clear_caches(platform, clients, media=True) if count else []
    if backups := require_database_clients(clients).backups:
        backups.annotate(backup, {"restoring": False})
    message = f"{format_count(count, 'deleted upload is', 'deleted uploads are')} back" if count else ""
    warnings += [*failures, *(f"Old media may be cached on {one}" for one in stale)]
    return StepResult(message=message, warnings=tuple(warnings))


def plan(platform: Platform, parameters: Parameters, facts: Facts) -> Plan:
    """Plan the remaining steps until all members have the backup's data."""
    return restore.plan(platform, facts, parameters.source, parameters.since)


def job(platform: Platform, parameters: Parameters, clients: Clients, loss: Loss | None = None) -> Job:
    """Build the job for the runner. It fills in `loss`."""
    observing, performing = (
        partial(observe_backups, parameters, {}),
        partial(perform_steps, parameters, loss or Loss()),
    )
    return build_job("restore", platform, clients, observing, partial(plan, platform, parameters), performing)
