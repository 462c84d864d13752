"""daily-report: what a day or an event was like, from the logs and from WooCommerce. It changes nothing."""

import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from thems_jobs.core.day import (
    Day,
    Page,
    Sales,
    Shop,
    Span,
    Traffic,
    day_of,
    days_before,
    event_query,
    headline_of,
    headline_queries,
    queries,
    span_of_event,
    visits_query,
)
from thems_jobs.core.logs import Line
from thems_jobs.core.platform import Platform
from thems_jobs.errors import SHAPE_ERRORS, ThemsError, parsing_response
from thems_jobs.jobs.clients import Clients
from thems_jobs.jobs.in_shop import on_web_machine
from thems_jobs.jobs.logs import logs_of

EARLIER = (1, 7)  # days, with which a day is compared


@dataclass(frozen=True)
class Seen:
    """A day, earlier ones by how many days before, and why the logs could not be read, or ""."""

    day: Day
    earlier: Mapping[int, tuple[Traffic, Sales | None]]
    trouble: str = ""


def look_at(platform: Platform, clients: Clients, span: Span, event: str = "") -> Seen:
    """Given a span, return what happened then. Raise ThemsError if neither the logs nor the shop answer."""
    before = {days: days_before(span, days, platform.time_zone) for days in EARLIER}
    web = f"{platform.name}-{platform.balancing.web_tier}-"
    trouble: ThemsError | None = None
    try:
        logs = logs_of(platform, clients)
        told = {name: logs.find(query) for name, query in queries(span, web).items()}
        then = {days: {n: logs.find(q) for n, q in headline_queries(one).items()} for days, one in before.items()}
    except ThemsError as error:
        trouble, told, then = error, {name: [] for name in queries(span)}, {}
    with parsing_response("VictoriaLogs", "the report's queries"):
        paths = _paths(told)
    shop = ask_shop(platform, clients, [span, *before.values()], paths)
    if trouble and not shop.sales:
        raise trouble
    with parsing_response("VictoriaLogs", "the report's queries"):
        traffic = {days: headline_of(one, then[days]) if then else Traffic() for days, one in before.items()}
        day = day_of(span, told, shop, event)
    earlier = {days: (traffic[days], shop.sales.get(one)) for days, one in before.items()}
    return Seen(day, earlier, f"{trouble.subject}: {trouble.detail}" if trouble else "")


def look_at_event(platform: Platform, clients: Clients, event: str, until: float) -> Seen | None:
    """Given an event, return what happened while it had machines, at most until then; None if the logs know of none.

    Raise ThemsError if the logs do not answer.
    """
    lines = logs_of(platform, clients).find(event_query(event))
    with parsing_response("VictoriaLogs", f"the query for event {event}"):
        span = span_of_event(lines, until)
    return look_at(platform, clients, span, event) if span else None


def visits(platform: Platform, clients: Clients, span: Span) -> str:
    """Return GoAccess' page for technicians, or "". Raise ThemsError if it cannot be made."""
    return logs_of(platform, clients).visits(visits_query(span), platform.time_zone)


def mail(platform: Platform, clients: Clients, subject: str, page: str) -> str:
    """Send a page to all who want the report, as the shop sends its mails. Return why that was impossible, or ""."""
    if not platform.logs or not platform.logs.report_to:
        return ""
    asked = {"to": platform.logs.report_to, "subject": subject, "page": page}
    answer = next(on_web_machine(platform, clients, "mail.php", asked), "no web machine answers.")
    return "" if answer.strip() == "sent" else " ".join(answer.split())[-300:] or "WordPress does not say why."


def _paths(told: Mapping[str, Iterable[Line]]) -> list[str]:
    return [*dict.fromkeys(line["path"] for name in ("wanted", "slow") for line in told[name])]


def ask_shop(platform: Platform, clients: Clients, spans: Sequence[Span], paths: Collection[str]) -> Shop:
    """Ask WooCommerce, on any web machine, for its sales and for names of pages. Without one, return an empty Shop."""
    asked = {"spans": [[int(span.start), int(span.end)] for span in spans], "paths": [*paths]}
    for answer in on_web_machine(platform, clients, "sales.php", asked):
        with suppress(*SHAPE_ERRORS):
            said = json.loads(answer)
            common = {"currency": said["currency"], "hanging": said["hanging"]}
            sales = {span: Sales(**one, **common) for span, one in zip(spans, said["spans"], strict=True)}
            return Shop(sales, {path: Page(**page) for path, page in said["pages"].items()})
    return Shop()
