"""daily-report: what a day or an event was like, from the logs and from WooCommerce. It changes nothing."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from thems_jobs.core.daily_report import (
    Day,
    Page,
    Sales,
    ShopData,
    TimeRange,
    Traffic,
    build_day,
    build_event_query,
    build_report_queries,
    build_traffic_queries,
    build_visits_query,
    find_event_range,
    parse_traffic,
    shift_days_back,
)
from thems_jobs.core.logs import Line
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import SHAPE_ERRORS, ThemsError, parsing_response
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.monitoring.logs import open_logs
from thems_jobs.ops.shop.php_scripts import run_on_web_servers

COMPARISON_DAYS = (1, 7)  # days, with which a day is compared


@dataclass(frozen=True)
class ReportData:
    """A day, earlier ones by how many days before, and why the logs could not be read, or ""."""

    day: Day
    earlier: Mapping[int, tuple[Traffic, Sales | None]]
    trouble: str = ""


def collect_report(platform: Platform, clients: Clients, span: TimeRange, event: str = "") -> ReportData:
    """Given a span, return what happened then. Raise ThemsError if neither the logs nor the shop answer."""
    before = {days: shift_days_back(span, days, platform.time_zone) for days in COMPARISON_DAYS}
    web = f"{platform.name}-{platform.balancing.web_tier}-"
    trouble: ThemsError | None = None
    try:
        logs = open_logs(platform, clients)
        told = {name: logs.find(query) for name, query in build_report_queries(span, web).items()}
        then = {days: {n: logs.find(q) for n, q in build_traffic_queries(one).items()} for days, one in before.items()}
    except ThemsError as error:
        trouble, told, then = error, {name: [] for name in build_report_queries(span)}, {}
    with parsing_response("VictoriaLogs", "the report's queries"):
        paths = _paths(told)
    shop = fetch_shop_data(platform, clients, [span, *before.values()], paths)
    if trouble and not shop.sales:
        raise trouble
    with parsing_response("VictoriaLogs", "the report's queries"):
        traffic = {days: parse_traffic(one, then[days]) if then else Traffic() for days, one in before.items()}
        day = build_day(span, told, shop, event)
    earlier = {days: (traffic[days], shop.sales.get(one)) for days, one in before.items()}
    return ReportData(day, earlier, f"{trouble.subject}: {trouble.detail}" if trouble else "")


def collect_event_report(platform: Platform, clients: Clients, event: str, until: float) -> ReportData | None:
    """Given an event, return what happened while it had machines, at most until then; None if the logs know of none.

    Raise ThemsError if the logs do not answer.
    """
    lines = open_logs(platform, clients).find(build_event_query(event))
    with parsing_response("VictoriaLogs", f"the query for event {event}"):
        span = find_event_range(lines, until)
    return collect_report(platform, clients, span, event) if span else None


def render_goaccess(platform: Platform, clients: Clients, span: TimeRange) -> str:
    """Return GoAccess' page for technicians, or "". Raise ThemsError if it cannot be made."""
    return open_logs(platform, clients).render_goaccess(build_visits_query(span), platform.time_zone)


def send_report(platform: Platform, clients: Clients, subject: str, page: str) -> str:
    """Send a page to all who want the report, as the shop sends its mails. Return why that was impossible, or ""."""
    if not platform.logs or not platform.logs.report_to:
        return ""
    asked = {"to": platform.logs.report_to, "subject": subject, "page": page}
    answer = next(run_on_web_servers(platform, clients, "mail.php", asked), "no web machine answers.")
    return "" if answer.strip() == "sent" else " ".join(answer.split())[-300:] or "WordPress does not say why."


def _paths(told: Mapping[str, Iterable[Line]]) -> list[str]:
    return [*dict.fromkeys(line["path"] for name in ("wanted", "slow") for line in told[name])]


def fetch_shop_data(
    platform: Platform, clients: Clients, spans: Sequence[TimeRange], paths: Collection[str]
) -> ShopData:
    """Ask WooCommerce, on any web machine, for its sales and for names of pages. Without one, return an empty Shop."""
    asked = {"spans": [[int(span.start), int(span.end)] for span in spans], "paths": [*paths]}
    for answer in run_on_web_servers(platform, clients, "sales.php", asked):
        with suppress(*SHAPE_ERRORS):
            said = json.loads(answer)
            common = {"currency": said["currency"], "hanging": said["hanging"]}
            sales = {span: Sales(**one, **common) for span, one in zip(spans, said["spans"], strict=True)}
            return ShopData(sales, {path: Page(**page) for path, page in said["pages"].items()})
    return ShopData()
