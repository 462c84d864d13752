"""What a day or an event was like for the shop: `daily-report`."""

import sys
from datetime import date, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Annotated
from zoneinfo import ZoneInfo

import typer

from thems_jobs.cli import execute, run_log
from thems_jobs.cli.options import add_shared_options
from thems_jobs.run.invocation import Invocation

if TYPE_CHECKING:
    from thems_jobs.core.daily_report import TimeRange

NO_LOGS = "The platform file has no `logs`, so each machine keeps its own: see docs/logs.md."

app = typer.Typer(rich_markup_mode=None)


@app.command("daily-report", epilog="Example: thems-jobs daily-report --event gala --report-dir report")
@add_shared_options("platform_file", "report_dir", "started_by", "parameters")
def daily_report(
    invocation: Invocation,
    day: Annotated[str, typer.Option(metavar="DATE", help="Another day than yesterday, as 2026-12-24.")] = "",
    event: Annotated[str, typer.Option(metavar="NAME", help="The time for which an event had its machines.")] = "",
    mail: Annotated[bool, typer.Option("--mail", help="Send it to all whom the platform file names.")] = False,
) -> None:
    """Write a page for the shop's owner: visitors, orders, products, slow pages and errors of a day or an event."""
    import os
    import time

    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs import daily_report as job
    from thems_jobs.output import daily_report as page
    from thems_jobs.output.goaccess import add_static_tables

    platform, began = execute.platform_of(invocation), time.time()
    if platform.logs is None:
        execute.skip_unconfigured(platform, invocation, [NO_LOGS])
    if day and event:
        execute.raise_usage_errors(["--day and --event: expected one of them."])
    span, folder, wrong = _span(day, platform.time_zone), invocation.report_dir or Path(), list[str]()
    with execute.opened_clients(platform) as (clients, _):
        seen = (
            job.collect_event_report(platform, clients, event, began)
            if event
            else job.collect_report(platform, clients, span)
        )
        if seen is None:
            execute.raise_usage_errors(
                [f"--event: the logs know of no machines for {event!r}. `thems-jobs status` lists events."]
            )
            return
        wrong += [f"The logs could not be read, so much is missing: {seen.trouble}"] if seen.trouble else []
        try:
            told = job.render_goaccess(platform, clients, seen.day.span)
            visits = add_static_tables(told) if told else ""
        except ThemsError as error:
            visits, wrong = "", [*wrong, f"There is no page for technicians. {error.subject}: {error.detail}"]
        said = page.format_summary(seen.day, platform.time_zone)
        shown = page.build_context(seen.day, seen.earlier, platform, page.GOACCESS_FILE if visits else "")
        page.write_day(shown, folder, visits=visits)
        if mail and (
            why := job.send_report(platform, clients, said, page.render_email(shown, os.environ.get("BUILD_URL", "")))
        ):
            wrong.append(f"The report was not sent by mail: {why}")
        code = ExitCode.DEGRADED if wrong else ExitCode.OK
        outcome = execute.build_outcome(platform, invocation, code, " ".join([said, *wrong]), started_at=began)
        run_log.log_run(platform, clients, outcome)
    page.write_summary("\n".join([said, *wrong]), folder)
    print(said)
    print("\n".join([*wrong, f"Report: {folder / 'report.html'}"]), file=sys.stderr)
    raise typer.Exit(int(code))


def _span(day: str, zone: str) -> "TimeRange":
    """Given a date, or "" for yesterday, return its span. Raise UsageError if it makes no sense, or has not begun."""
    from thems_jobs.core.daily_report import compute_day_range

    now = datetime.now(ZoneInfo(zone))
    try:
        wanted = date.fromisoformat(day) if day else now.date() - timedelta(1)
    except ValueError:
        wanted = date.max
    if wanted > now.date():
        execute.raise_usage_errors([f"--day: found {day!r}, expected a date up to today, as {now.date()}."])
    return compute_day_range(wanted, zone, now.timestamp())
