"""The commands for recovery: restore and binlog."""

import json
import sys
import time
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from thems_jobs.cli import errors, execute
from thems_jobs.cli.options import AskedAt, add_shared_options
from thems_jobs.cli.progress import ThrottledProgress
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.schema.platform import Platform

app = typer.Typer(rich_markup_mode=None)
binlog = typer.Typer(rich_markup_mode=None, no_args_is_help=True, help="Find the moment of a mistake in the binlog.")


@app.command(epilog="Example: thems-jobs restore --to '2026-12-01 22:59:30' --dry-run")
@add_shared_options()
def restore(
    invocation: Invocation,
    name: Annotated[str, typer.Argument(metavar="BACKUP", help="The backup to restore.")] = "",
    to: Annotated[str, typer.Option(metavar="TIME", help="Recover the state just before this second.")] = "",
    before: Annotated[
        str, typer.Option(metavar="ID", help="Recover the state just before this transaction; see binlog list.")
    ] = "",
    export: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Only write an SQL dump of that state. The shop stays open.")
    ] = None,
    table: Annotated[list[str] | None, typer.Option(metavar="NAME", help="A table to export. [default: all]")] = None,
    list_only: Annotated[bool, typer.Option("--list", help="List the backups and the recovery window.")] = False,
    force: Annotated[bool, typer.Option("--force", help="Restore it even if it was restored before.")] = False,
    asked_at_ms: AskedAt = None,
) -> None:
    """Restore the shop to a backup or a point in time.

    Verifies the backup, shows which orders are lost, and backs up the current data first. The shop is down meanwhile.
    """
    from thems_jobs.jobs import replay
    from thems_jobs.jobs import restore as job

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(job.validate(platform))
    source, problems = job.parse_source(platform, name, to, before)
    if list_only and (source or export):
        problems.append("--list only lists: omit BACKUP, --to, --before and --export.")
    for option, field in errors.CURRENT.form.items():
        problems = [problem.replace(option, field) for problem in problems]
    execute.raise_usage_errors(problems + job.validate_export(export, table or [], bool(source or problems)))
    if list_only:
        _print_backups(platform, invocation.as_json)
        return
    replaying = partial(
        replay.job, platform, replay.Parameters(source, export, tuple(table or ())), ThrottledProgress()
    )
    if export:
        execute.execute_job(platform, replaying, invocation, then=partial(job.add_export_hint, export))
    requested_at, loss = asked_at_ms / 1000 if asked_at_ms else time.time(), job.Loss()
    execute.execute_job(
        platform, partial(job.job, platform, job.Parameters(source, requested_at if force else 0.0), loss=loss),
        replace(invocation, plan_only=invocation.plan_only or not source),
        first=[] if isinstance(source, str) else [replaying], then=partial(job.add_result, platform, source, loss),
    )  # fmt: skip


def _print_backups(platform: "Platform", as_json: bool) -> None:
    """Print the backups, newest first, and the recovery window. Raise ThemsError if they cannot be read."""
    from thems_jobs.core.humanize import format_iso
    from thems_jobs.core.roles.database.restore import describe_backup
    from thems_jobs.jobs.restore import describe_recovery_window
    from thems_jobs.ops.clients import require_database_clients

    with execute.connect(platform) as (clients, _):
        location = require_database_clients(clients).backups
        backups = location.list_backups() if location else ()
        rows = [
            {"name": one.name, "at": format_iso(one.at), "bytes": one.size, "verified": bool(one.proved_at)}
            for one in backups
        ]
        lines = [describe_backup(one, platform.time_zone) for one in backups]
        print(json.dumps(rows, indent=2) if as_json else "\n".join(lines) or "There are no backups.", flush=True)
        if not as_json and (window := describe_recovery_window(platform, clients, backups)):
            print(window)


@binlog.command("list", epilog="Example: thems-jobs binlog list --since 2h")
@add_shared_options("platform_file", "as_json")
def list_changes(
    invocation: Invocation,
    since: Annotated[str, typer.Option(metavar="TIME", help="A time, or how long ago: 30m, 12h, 2 days.")] = "1h",
    until: Annotated[str, typer.Option(metavar="TIME", help="A time, or how long ago. [default: now]")] = "",
    min_rows: Annotated[int, typer.Option(min=1, metavar="NUMBER", help="Leave out changes of fewer rows.")] = 100,
) -> None:
    """List large deletes, updates and schema changes.

    Small statements on one table that follow each other within two seconds are added up.
    """
    from thems_jobs.core.humanize import format_iso
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import binlog as job
    from thems_jobs.jobs.restore import parse_period, validate
    from thems_jobs.output.recovery import render_changes

    platform = execute.load_platform(invocation)
    period, problems = parse_period(platform, since, until, time.time())
    execute.raise_usage_errors(validate(platform) + problems)
    with execute.connect(platform) as (clients, _):
        changes, warnings = job.list_changes(platform, clients, period, min_rows, ThrottledProgress())
    if invocation.as_json:
        times = [{"at": format_iso(one.at), "last_at": format_iso(one.last_at)} for _, one in changes]
        print(json.dumps([{"id": key, **asdict(one), **at} for (key, one), at in zip(changes, times, strict=True)]))
    else:
        errors.create_console(sys.stdout).print(render_changes(changes, period, min_rows, platform.time_zone))
    for warning in warnings:
        print(f"Warning: {warning}", file=sys.stderr)
    raise typer.Exit(ExitCode.DEGRADED if warnings else ExitCode.OK)


@binlog.command(epilog="Example: thems-jobs binlog collect")
@add_shared_options("platform_file", "as_json", "report_dir", "started_by", "parameters")
def collect(invocation: Invocation) -> None:
    """Copy new binlogs from the nodes to the archive.

    `routine` runs this every five minutes if the database nodes cannot upload them, as with backup.folder.
    """
    from thems_jobs.core.humanize import format_count
    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.jobs import binlog as job
    from thems_jobs.jobs.restore import validate

    platform = execute.load_platform(invocation)
    execute.raise_usage_errors(validate(platform))
    if invocation.report_dir:
        execute.make_report_dir(invocation.report_dir)
    with execute.connect(platform) as (clients, _):
        count, failures = job.collect(platform, clients)
        code, message = ExitCode.DEGRADED if failures else ExitCode.OK, f"Collected {format_count(count, 'segment')}."
        execute.exit_with_outcome(platform, invocation, code, message, clients, warnings=tuple(failures))
