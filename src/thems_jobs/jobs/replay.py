"""The first part of `restore --to`, and all of `restore --export`: replay the binlog on a temporary VM.

The result is an ordinary backup, which `restore` then restores like any other, or an SQL dump.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from io import BytesIO
from pathlib import Path

from thems_jobs.clients.backups import Backups
from thems_jobs.core import humanize
from thems_jobs.core.facts import Facts, Machine
from thems_jobs.core.job import Job, RefreshScope, StepResult
from thems_jobs.core.plan import Action, Step
from thems_jobs.core.planners import replay as planner
from thems_jobs.core.planners.replay import ReplayFacts
from thems_jobs.core.roles.database import orders
from thems_jobs.core.roles.database.facts import Recovery
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.database.replay import Target
from thems_jobs.core.roles.database.restore import find_backup
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import ThemsError, UsageError
from thems_jobs.ops import binlog_archive
from thems_jobs.ops.binlog_archive import Progress, Replay
from thems_jobs.ops.chores.dump import save_dump, stream_dump
from thems_jobs.ops.clients import Clients, build_job, require_database_clients
from thems_jobs.ops.inventory.observe import observe
from thems_jobs.ops.perform import perform
from thems_jobs.ops.reopen import observe_release
from thems_jobs.ops.roles.database import fetch_lost_orders


@dataclass(frozen=True)
class Parameters:
    """What to recover: a target, or a backup by name. With `export`, `tables` (or all) are dumped to that file."""

    source: Target | str
    export: Path | None = None
    tables: tuple[str, ...] = ()


def prepare(platform: Platform, parameters: Parameters, clients: Clients, progress: Progress) -> Replay | None:
    """Verify all that the replay needs. Return None if an earlier run has saved its result.

    Raise UsageError if the source does not exist or is outside the recovery window, and Refused for a broken chain
    or an unreadable backup.
    """
    backups, source = _require_backups(clients), parameters.source
    if known := find_backup(backups.list_backups(), source):
        if not parameters.export:
            return None
        binlog_archive.expect_intact(backups, known)
        return Replay(known, BytesIO(), 0, known.at)
    if isinstance(source, str):
        raise UsageError("usage", "BACKUP", [f"there is no backup {source}."], "See: thems-jobs restore --list")
    facts = observe(platform, clients, None, RefreshScope(), roles=())
    binlog_archive.try_collecting(clients, binlog_archive.list_members(platform, facts))
    return binlog_archive.prepare_replay(platform, backups, source, progress)


def _require_backups(clients: Clients) -> Backups:
    if backups := binlog_archive.get_backups(clients):
        return backups
    raise UsageError("usage", "restore", ["simulated VMs have no binlog."], "Nothing was changed.")


def observe_job(
    parameters: Parameters,
    prepared: Replay | None,
    platform: Platform,
    clients: Clients,
    previous: Facts | None,
    scope: RefreshScope,
) -> Facts:
    """Return the current facts, including whether the replay's result exists."""
    facts, export = observe(platform, clients, previous, scope), parameters.export
    known = (
        previous.get(ReplayFacts)
        if previous
        else ReplayFacts(notes=_describe(platform, clients, facts, prepared, export))
    )
    if known.result or (previous and not scope.touched):
        return facts.updated(known)
    if export:
        result = f"Exported to {export}." if export.exists() else ""
    else:
        saved = find_backup(_require_backups(clients).list_backups(), parameters.source)
        result = f"The replay is done: its result is the backup {saved.name}." if saved else ""
    return facts.updated(ReplayFacts(result, known.notes))


def _describe(
    platform: Platform, clients: Clients, facts: Facts, prepared: Replay | None, export: Path | None
) -> tuple[str, ...]:
    """Return what the approver must know."""
    if prepared is None:
        return ()
    count = humanize.format_count(prepared.transactions, "verified transaction")
    replayed = f"The backup {prepared.backup.name} and {count} go to a temporary VM. The shop is not affected."
    if export:
        return (replayed, *prepared.warnings)
    lost = orders.describe_loss(fetch_lost_orders(platform, clients, facts, prepared.at, None))
    secrets = observe_release(platform, clients, facts, prepared.at).warnings
    return (replayed, *prepared.warnings, "A second plan then restores the result.", *lost, *secrets)


def perform_steps(
    parameters: Parameters,
    prepared: Replay | None,
    platform: Platform,
    clients: Clients,
    steps: Sequence[Step],
    facts: Facts,
) -> Mapping[str, StepResult]:
    """Perform a batch of steps with the same action. Return the results by step key."""
    step, settings = steps[0], get_cluster_config(platform)
    if step.action is not Action.REPLAY or prepared is None or settings is None:
        return perform(platform, clients, steps, facts)
    try:
        message = _replay(parameters, prepared, settings.application.database, clients, facts.machines[step.target])
    except ThemsError as error:
        return {step.key: StepResult(error)}
    return {step.key: StepResult(message=message)}


def _replay(parameters: Parameters, prepared: Replay, database: str, clients: Clients, machine: Machine) -> str:
    """Replay on the VM, and save the result. Return a message for the user."""
    machines, source = require_database_clients(clients).machines, parameters.source
    tables, rows = binlog_archive.run_replay(clients, machine, prepared, orders.build_summary_queries(database))
    replayed = f"{humanize.format_count(prepared.transactions, 'transaction')} replayed, " * bool(prepared.transactions)
    done = f"{replayed}all {tables} tables are intact"
    if parameters.export or isinstance(source, str):
        assert parameters.export  # noqa: S101 - a backup by name is only replayed for an export
        start = partial(machines.start_export, machine.address, database, parameters.tables)
        size = save_dump(partial(stream_dump, machine.name, start), parameters.export)
        return f"{done}; {humanize.format_mib(size / 2**20) if size > 2**20 else f'{size:,} bytes'} of SQL written"
    count, last = max(([int(word) for word in row.split()] for row in rows if row), default=(None, 0))
    start = partial(machines.start_replayed_backup, machine.address)
    recovery = Recovery(source.key, prepared.at, count, last)
    return f"{done}; saved as {_require_backups(clients).save(machine.name, start, False, recovery).name}"


def job(platform: Platform, parameters: Parameters, progress: Progress, clients: Clients) -> Job:
    """Verify the chain, and build the job for the runner. Raise like `prepare`."""
    prepared, source = prepare(platform, parameters, clients, progress), parameters.source
    moment = source if isinstance(source, str) else source.describe(platform.time_zone)
    return build_job(
        "restore", platform, clients, partial(observe_job, parameters, prepared),
        partial(planner.plan, platform, moment=moment), partial(perform_steps, parameters, prepared),
    )  # fmt: skip
