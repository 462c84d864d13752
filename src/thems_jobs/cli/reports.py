"""The command daily-report: traffic and sales of a day or an event."""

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

NO_LOGS = "The platform file has no `logs`, so there is no log server: see docs/how-to/logs.md."

app = typer.Typer(rich_markup_mode=None)


@app.command("daily-report", epilog="Example: thems-jobs daily-report --event gala --report-dir report")
@add_shared_options("platform_file", "report_dir", "started_by", "parameters")
def daily_report(
    invocation: Invocation,
    day: Annotated[str, typer.Option(metavar="DATE", help="The day, such as 2026-12-24. [default: yesterday]")] = "",
    event: Annotated[str, typer.Option(metavar="NAME", help="Report on this event instead of a day.")] = "",
    mail: Annotated[bool, typer.Option("--mail", help="Email the report to the configured recipients.")] = False,
) -> None:
    """Write the traffic and sales report.

    It shows the shop owner the visitors, orders, products, slow pages and errors of a day or an event.
    """
    import os
    import time

    from thems_jobs.core.outcome import ExitCode
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs import daily_report as job
    from thems_jobs.output import daily_report as page
    from thems_jobs.output.goaccess import add_static_tables

    platform, started_at = execute.load_platform(invocation), time.time()
    if platform.logs is None:
        execute.skip_unconfigured(platform, invocation, [NO_LOGS])
    _check_event(event, day)
    span, folder, problems = _parse_day(day, platform.time_zone), invocation.report_dir or Path(), list[str]()
    with execute.connect(platform) as (clients, _):
        report = (
            job.collect_event_report(platform, clients, event, started_at)
            if event
            else job.collect_report(platform, clients, span)
        )
        if report is None:
            execute.raise_usage_errors([f"--event: the logs have no event {event!r}. See `thems-jobs status`."])
            return
        if report.trouble:
            problems.append(f"The logs could not be read, so the report is incomplete: {report.trouble}")
        try:
            goaccess = job.render_goaccess(platform, clients, report.day.span)
            visits = add_static_tables(goaccess) if goaccess else ""
        except ThemsError as error:
            visits, problems = "", [*problems, f"The GoAccess report is missing. {error.subject}: {error.detail}"]
        summary = page.format_summary(report.day, platform.time_zone)
        context = page.build_context(report.day, report.earlier, platform, page.GOACCESS_FILE if visits else "")
        page.write_day(context, folder, visits=visits)
        email = page.render_email(context, os.environ.get("BUILD_URL", "")) if mail else ""
        if email and (failure := job.send_report(platform, clients, summary, email)):
            problems.append(f"The report was not emailed: {failure}")
        code = ExitCode.DEGRADED if problems else ExitCode.OK
        outcome = execute.build_outcome(
            platform, invocation, code, " ".join([summary, *problems]), started_at=started_at
        )
        run_log.log_run(platform, clients, outcome)
    if invocation.report_dir:
        page.write_summary("\n".join([summary, *problems]), folder)
    print(summary)
    if mail and not (platform.logs and platform.logs.report_to):  # no failure: Jenkins passes --mail every day
        print("No email was sent: logs.report_to names no recipient.", file=sys.stderr)
    print("\n".join([*problems, f"Report: {folder / 'report.html'}"]), file=sys.stderr)
    raise typer.Exit(int(code))


def _check_event(event: str, day: str) -> None:
    """Raise UsageError for an invalid event name, or for an event together with a day."""
    from thems_jobs.config.events_file import EVENT_NAME, NAME_HINT

    if day and event:
        execute.raise_usage_errors(["--day and --event: expected one of them."])
    if event and not EVENT_NAME.fullmatch(event):
        execute.raise_usage_errors([f"--event: found {event!r}, expected {NAME_HINT}."])


def _parse_day(day: str, zone: str) -> "TimeRange":
    """Return the time range of an ISO date; "" is yesterday. Raise UsageError for an invalid or future date."""
    from thems_jobs.core.daily_report import compute_day_range

    now = datetime.now(ZoneInfo(zone))
    try:
        parsed = date.fromisoformat(day) if day else now.date() - timedelta(1)
    except ValueError:
        parsed = date.max
    if parsed > now.date():
        execute.raise_usage_errors([f"--day: found {day!r}, expected a date up to today, such as {now.date()}."])
    return compute_day_range(parsed, zone, now.timestamp())
