"""The report that follows the end of an event, for `scale` and `autoscale`."""

import dataclasses
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from thems_jobs.core.outcome import Outcome
    from thems_jobs.core.schema.platform import Platform
    from thems_jobs.ops.clients import Clients

EVENT_S = 120.0  # timeout for collecting, and for sending, the report of a finished event


def add_event_reports(platform: "Platform", folder: Path | None, clients: "Clients", outcome: "Outcome") -> "Outcome":
    """Write and email a report for each event that this run ended. Return the outcome with their summaries."""
    import logging

    from thems_jobs.clock import run_detached
    from thems_jobs.core.daily_report import build_event_entries, parse_logged_run
    from thems_jobs.errors import ThemsError
    from thems_jobs.jobs.daily_report import collect_event_report, send_report
    from thems_jobs.ops.monitoring.logs import build_log_entry
    from thems_jobs.output import daily_report as page

    ended = [line["event"] for line in build_event_entries(outcome) if line["phase"] == "over"] if platform.logs else []
    this_run = parse_logged_run(build_log_entry(outcome))  # a report's time range ends just before its entry
    for event in ended:
        try:
            collect = partial(collect_event_report, platform, clients, event, outcome.ended_at)
            report = run_detached(collect).result(EVENT_S)
            if report is None:
                continue
            day = dataclasses.replace(report.day, changes=(*report.day.changes, this_run))
            summary = page.format_summary(day, platform.time_zone)
            context = page.build_context(day, report.earlier, platform)
            if folder:
                page.write_day(context, folder, f"event-{event}")
                outcome = dataclasses.replace(outcome, pages=(*outcome.pages, f"event-{event}.html"))
            zone = "" if platform.time_zone == "UTC" else f" The event's times are in {platform.time_zone}."
            outcome = dataclasses.replace(outcome, message=f"{outcome.message} {summary}{zone} {context['used']}")
            send = partial(send_report, platform, clients, summary, page.render_email(context, ""))
            failure = run_detached(send).result(EVENT_S)
        except (ThemsError, OSError) as error:  # includes TimeoutError
            failure = str(error) or "timed out."
        if failure:
            logging.getLogger(__name__).warning("Report for event %s: %s", event, failure)
    return outcome
