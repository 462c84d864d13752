"""The `daily-report` command: traffic and sales of a day or an event, from the logs and WooCommerce. Read-only."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from thems_jobs.core.daily_report import (
    BestSeller,
    Day,
    Page,
    Sales,
    ShopData,
    TimeRange,
    Traffic,
    build_day,
    build_event_query,
    build_failed_scale_outs_query,
    build_report_queries,
    build_traffic_queries,
    build_visits_query,
    extend_to_first_attempt,
    find_event_range,
    find_slow_pages,
    parse_traffic,
    shift_days_back,
)
from thems_jobs.core.logs import Line
from thems_jobs.core.record import SPIKE_PREFIX
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import SHAPE_ERRORS, ThemsError, parsing_response
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import open_logs
from thems_jobs.ops.shop.php_scripts import run_on_web_servers

COMPARISON_DAYS = (1, 7)  # compare with the previous day and with one week earlier


@dataclass(frozen=True)
class ReportData:
    """The data of one report. `earlier` is keyed by days back; `trouble` is why the logs are missing, or ""."""

    day: Day
    earlier: Mapping[int, tuple[Traffic, Sales | None]]
    trouble: str = ""


def collect_report(platform: Platform, clients: Clients, span: TimeRange, event: str = "") -> ReportData:
    """Collect the report for a time range. Raise ThemsError if both the logs and the sales are unavailable."""
    before = {days: shift_days_back(span, days, platform.time_zone) for days in COMPARISON_DAYS}
    web = f"{platform.name}-{platform.balancing.web_tier}-"
    log_error: ThemsError | None = None
    try:
        logs = open_logs(platform, clients)
        results = {name: logs.find(query) for name, query in build_report_queries(span, web).items()}
        past = {days: {n: logs.find(q) for n, q in build_traffic_queries(one).items()} for days, one in before.items()}
    except ThemsError as error:
        log_error, results, past = error, {name: [] for name in build_report_queries(span)}, {}
    with parsing_response("VictoriaLogs", "the report's queries"):
        paths = _paths(results)
    shop = fetch_shop_data(platform, clients, [span, *before.values()], paths)
    if log_error and not shop.sales:
        raise log_error
    with parsing_response("VictoriaLogs", "the report's queries"):
        traffic = {days: parse_traffic(one, past[days]) if past else Traffic() for days, one in before.items()}
        day = build_day(span, results, shop, event)
    earlier = {days: (traffic[days], shop.sales.get(one)) for days, one in before.items()}
    return ReportData(day, earlier, f"{log_error.subject}: {log_error.detail}" if log_error else "")


def collect_event_report(platform: Platform, clients: Clients, event: str, until: float) -> ReportData | None:
    """Collect the report for an event's claim, ending at `until` (Unix time) at the latest.

    Return None if the logs have no such event. Raise ThemsError if the log server is unreachable.
    """
    logs = open_logs(platform, clients)
    with parsing_response("VictoriaLogs", f"the query for event {event}"):
        span = find_event_range(logs.find(build_event_query(event)), until)
        if span and event.startswith(SPIKE_PREFIX):
            span = extend_to_first_attempt(span, logs.find(build_failed_scale_outs_query(span)))
    return collect_report(platform, clients, span, event) if span else None


def render_goaccess(platform: Platform, clients: Clients, span: TimeRange) -> str:
    """Return the GoAccess HTML report, or "" if there is none. Raise ThemsError if it cannot be generated."""
    return open_logs(platform, clients).render_goaccess(build_visits_query(span), platform.time_zone)


def send_report(platform: Platform, clients: Clients, subject: str, page: str) -> str:
    """Email the HTML report to `logs.report_to` through WordPress. Return the reason for a failure, or ""."""
    if not platform.logs or not platform.logs.report_to:
        return ""
    arguments = {"to": platform.logs.report_to, "subject": subject, "page": page}
    response = next(run_on_web_servers(platform, clients, "mail.php", arguments), "no web server is reachable.")
    return "" if response.strip() == "sent" else " ".join(response.split())[-300:] or "WordPress gave no reason."


def _paths(results: Mapping[str, Iterable[Line]]) -> list[str]:
    return [*dict.fromkeys([*(line["path"] for line in results["wanted"]), *find_slow_pages(results["slow"])])]


def fetch_shop_data(
    platform: Platform, clients: Clients, spans: Sequence[TimeRange], paths: Collection[str]
) -> ShopData:
    """Query the shop for sales, page titles and the first span's best sellers. Empty if no web server responds."""
    arguments = {"spans": [[int(span.start), int(span.end)] for span in spans], "paths": [*paths]}
    for response in run_on_web_servers(platform, clients, "sales.php", arguments):
        with suppress(*SHAPE_ERRORS):
            data = json.loads(response)
            common = {"currency": data["currency"], "hanging": data["hanging"]}
            sales = {span: Sales(**one, **common) for span, one in zip(spans, data["spans"], strict=True)}
            pages = {path: Page(**page) for path, page in data["pages"].items()}
            return ShopData(sales, pages, tuple(BestSeller(**product) for product in data.get("best", ())))
    return ShopData()
