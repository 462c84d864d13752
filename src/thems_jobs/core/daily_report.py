"""A day or an event of the shop in numbers: what is asked of the logs, and what is read from the answers."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date, datetime, timedelta
from zoneinfo import ZoneInfo

from thems_jobs.core.humanize import format_iso
from thems_jobs.core.logs import ERROR_LEVEL_FILTER, NOISE_FILTER, Line, deduplicate
from thems_jobs.core.outcome import Outcome
from thems_jobs.core.plan import Action

# Lines may come twice, so requests are counted by their content.
REQUESTS = "count_uniq_hash(_time, ip, path, agent, ajax, ms)"
HUMAN_FILTER = 'robot:="-"'  # the balancers mark robots, monitoring, our own checks and staff
# A visitor is somebody who was shown a page. Who only guesses passwords, reports a payment or loads a picture is none.
PAGE_VIEW_FILTER = f'{HUMAN_FILTER} method:=GET status:in(200,304) ajax:="-" !path:"/wp-" !path:~"[.][A-Za-z0-9]+$"'
BRUTE_FORCE_FILTER = (
    '((method:=POST path:~"wp-login|xmlrpc" !status:=302 !robot:=staff) or '
    '(status:in(403,404) path:~"[.](php|env|git|sql|bak|zip|ya?ml|aspx?|cgi)"))'
)
STATIC_FILES_FILTER = 'path:~"[.](jpe?g|png|gif|webp|avif|css|js|svg|ico|woff2?|map|mp4|pdf)$"'
UNPLANNED_FILTER = '!"DOWN for maintenance" !"changed from CLI"'  # as haproxy calls what jobs do to a web machine
MAX_WORKER_UTILIZATION = 0.7  # of PHP's workers: with more at work, pages begin to wait
BARS = 8  # products, slow pages and errors
MAX_PAGE_TITLES = 60  # pages whose names the shop is asked for
MIN_PAGE_VIEWS = 20  # visits from which on a page counts as slow or fast
LOG_HEARTBEAT_S = 900  # each machine notes something within this time
COLUMNS = 30  # at most, in a chart
STEPS_S = (300, 900, 1800, 3600, 10800, 21600, 86400)  # that a column may stand for


@dataclass(frozen=True)
class TimeRange:
    """From one moment to another, in unix seconds."""

    start: float
    end: float

    @property
    def step_s(self) -> int:
        """How many seconds a column of a chart stands for: an hour if this is a day."""
        return next((step for step in STEPS_S if (self.end - self.start) / step <= COLUMNS), STEPS_S[-1])

    @property
    def columns(self) -> tuple[float, ...]:
        """When each column of a chart begins."""
        return tuple(
            self.start + n * self.step_s for n in range(max(1, math.ceil((self.end - self.start) / self.step_s)))
        )


@dataclass(frozen=True)
class Sales:
    """What WooCommerce knows: the log has no prices."""

    orders: int
    turnover: float  # refunds are taken off
    currency: str
    hanging: int = 0  # payments through PayU that have not ended, or that a person must look at
    foreign: int = 0  # orders in other currencies, which are not in the turnover


@dataclass(frozen=True)
class Page:
    """What the shop calls a page."""

    title: str
    product: bool = False
    sold: int = 0  # pieces


@dataclass(frozen=True)
class ShopData:
    """What the shop itself tells: sales by span, and pages by path. Empty if nothing answers."""

    sales: Mapping[TimeRange, Sales] = field(default_factory=dict)
    pages: Mapping[str, Page] = field(default_factory=dict)


@dataclass(frozen=True)
class Traffic:
    """What the balancers noted."""

    visitors: int = 0
    requests: int = 0
    unlucky: int = 0  # visitors who saw an error
    waited: int = 0  # visitors who had to wait, as the shop was full
    by_robots: int = 0
    guesses: int = 0  # of passwords, and of files that should not be there
    half_ms: int = 0  # half of all pages took no longer
    orders: int = 0  # seen as a page that says thank you; only used if WooCommerce does not answer
    by_column: tuple[int, ...] = ()  # visitors
    silent: tuple[float, ...] = ()  # columns in which no machine noted anything


@dataclass(frozen=True)
class PeakLoad:
    """What the web machines did in a column's busiest minute: pages that they built at once, and how many they were."""

    at: float
    pages: float = 0.0
    machines: int = 0


@dataclass(frozen=True)
class LoggedRun:
    """A run that changed something: its command's first word, and how it ended."""

    at: float
    command: str
    message: str
    outcome: str = "ok"


@dataclass(frozen=True)
class Day:
    """A span with all that its page shows. `event` is its name if it is no whole day."""

    span: TimeRange
    traffic: Traffic
    shop: ShopData = field(default_factory=ShopData)
    event: str = ""
    wanted: Mapping[str, int] = field(default_factory=dict)  # people who looked, by path
    slow: Mapping[str, int] = field(default_factory=dict)  # milliseconds that 95 % of its visits took at most, by path
    errors: Mapping[str, int] = field(default_factory=dict)
    work: tuple[PeakLoad, ...] = ()  # by column
    changes: tuple[LoggedRun, ...] = ()
    busy: Mapping[str, int] = field(default_factory=dict)  # percent of its busiest minute, by machine

    @property
    def sales(self) -> Sales | None:
        """Orders and turnover; None if no WooCommerce answers."""
        return self.shop.sales.get(self.span)


def compute_day_range(day: date, zone: str, now: float = math.inf) -> TimeRange:
    """Given a date, return the span from its midnight to the next, where people live, or until now."""
    starts = [
        datetime(d.year, d.month, d.day, tzinfo=ZoneInfo(zone)).timestamp() for d in (day, day + timedelta(days=1))
    ]
    return TimeRange(starts[0], max(starts[0], min(starts[1], now)))


def shift_days_back(span: TimeRange, days: int, zone: str) -> TimeRange:
    """Return the same span so many days earlier, by the clock on the wall."""
    ends = [datetime.fromtimestamp(at, ZoneInfo(zone)) for at in (span.start, span.end)]
    return TimeRange(*((end - timedelta(days=days)).timestamp() for end in ends))


def build_traffic_queries(span: TimeRange) -> dict[str, str]:
    """Given a span, return what to ask VictoriaLogs for its traffic, by name."""
    during, column = _time_filter(span), f"_time:{span.step_s}s offset {int(span.start) % span.step_s}s"
    asked = f'{during} {{app="request"}}'
    return {
        "visitors": f"{asked} {PAGE_VIEW_FILTER} | stats count_uniq(ip, agent) visitors",
        "orders": f'{asked} path:~"/order-received/" | extract "order-received/<order>/" from path '
        "| stats count_uniq(order) orders",
        "by_column": f"{asked} {PAGE_VIEW_FILTER} | stats by ({column}) count_uniq(ip, agent) visitors",
        "noted": f"{during} | stats by ({column}) count() lines",
    }


def build_report_queries(span: TimeRange, web: str = "") -> dict[str, str]:
    """Given a span, and how the web machines' names begin, return all that is asked of VictoriaLogs, by name."""
    during, minute = _time_filter(span), "1m" if span.step_s <= 3600 else "10m"
    asked = f'{during} {{app="request"}}'
    return build_traffic_queries(span) | {
        "total": f"{asked} | stats {REQUESTS} requests, {REQUESTS} if (robot:=1) by_robots, "
        f"{REQUESTS} if {BRUTE_FORCE_FILTER} guesses, "
        f"count_uniq(ip, agent) if ({HUMAN_FILTER} status:>=500) unlucky, "
        f"count_uniq(ip, agent) if ({HUMAN_FILTER} status:=429 method:=GET) waited, "
        f"quantile(0.5, ms) if ({PAGE_VIEW_FILTER}) half_ms",
        "wanted": f"{asked} {PAGE_VIEW_FILTER} | stats by (path) count_uniq(ip, agent) people "
        f"| sort by (people desc) | limit {MAX_PAGE_TITLES}",
        "slow": f"{asked} {PAGE_VIEW_FILTER} | stats by (path) count() visits, quantile(0.95, ms) most_ms "
        f"| filter visits:>={MIN_PAGE_VIEWS} | sort by (most_ms desc) | limit {BARS}",
        "errors": f"{during} {{{NOISE_FILTER}}} {ERROR_LEVEL_FILTER} {UNPLANNED_FILTER} | collapse_nums "
        f"| stats by (app, _msg) count() times | sort by (times desc) | limit {BARS}",
        # No sum, as that would count lines twice.
        "work": f'{asked} server:="{web}"* !{STATIC_FILES_FILTER} | stats by (_time:{minute}) avg(ms) each, {REQUESTS} requests, '
        f"count_uniq(server) machines | math (each * requests / {60 if minute == '1m' else 600} / 1000) as pages",
        "busy": f'{during} {{app="thems-busy"}} | extract "<percent> % busy" from _msg '
        "| stats by (machine) max(percent) most",
        "runs": f'{during} {{app="thems-jobs"}} steps:>0',
    }


def build_visits_query(span: TimeRange) -> str:
    """Given a span, return what GoAccess is to count: all requests but those for pictures and the like."""
    fields = "_time, t, ip, method, path, status, bytes, ms, site, referer, agent"
    return f'{_time_filter(span)} {{app="request"}} !{STATIC_FILES_FILTER} | math floor(_time / 1000000000) as t | fields {fields}'


def build_event_query(event: str) -> str:
    """Given an event's name, return what finds the lines about its machines: see `event_lines`."""
    return f'{{app="thems-jobs"}} event:={json.dumps(event)}'


def build_event_entries(outcome: Outcome) -> list[dict[str, str]]:
    """Given how a run ended, return a line for each event whose machines it claimed, or which is over."""
    notes = {step.key: step.note for step in outcome.plan.steps}
    changed = {
        run.target: notes.get(run.key, "")
        for run in outcome.steps
        if run.action in (Action.CLAIM, Action.FORGET) and run.outcome == "ok"
    }
    return [
        {"event": event, "phase": "claimed" if note and not note.startswith("ended") else "over", "_msg":
         f"{event}: {note or 'over'}"} for event, note in changed.items()
    ]  # fmt: skip


def find_event_range(lines: Sequence[Line], until: float) -> TimeRange | None:
    """Given the lines about an event, return when it last had machines, at most until then; None if it never had."""
    begun, span = 0.0, None
    for line in deduplicate(lines):
        at = _entry_time(line)
        if at >= until:
            break
        if line["phase"] == "claimed":
            begun = begun or at
        elif begun:
            begun, span = 0.0, TimeRange(begun, at)
    return TimeRange(begun, until) if begun else span


def _time_filter(span: TimeRange) -> str:
    return f"_time:[{format_iso(span.start)}, {format_iso(span.end)})"


def parse_traffic(span: TimeRange, told: Mapping[str, Sequence[Line]]) -> Traffic:
    """Given the answers to `headline_queries`, or to all, return the traffic."""
    total = _numbers([line for name in ("visitors", "orders", "total") for line in told.get(name, ())])
    visitors = {_column(span, line): int(line["visitors"]) for line in told["by_column"]}
    noted = {_column(span, line) for line in told["noted"]}
    return Traffic(
        **total, by_column=tuple(visitors.get(n, 0) for n in range(len(span.columns))),
        silent=tuple(at for n, at in enumerate(span.columns) if n not in noted and span.step_s >= LOG_HEARTBEAT_S),
    )  # fmt: skip


def _column(span: TimeRange, line: Line) -> int:
    return int((_entry_time(line) - span.start) // span.step_s)


def _entry_time(line: Line) -> float:
    return datetime.fromisoformat(line["_time"]).timestamp()


def _numbers(lines: Sequence[Line]) -> dict[str, int]:
    return {key: round(float(value)) for line in lines for key, value in line.items() if _is_number(value)}


def _is_number(text: str) -> bool:
    return text.replace(".", "", 1).isdigit()


def is_saturated(percent: int) -> bool:
    """True if a machine that was busy for so much of a minute had too much to do."""
    return percent > 100 * MAX_WORKER_UTILIZATION


def count_machines_needed(pages: float, workers: int) -> int:
    """Given how many pages were built at once, and PHP's workers on a machine, return how many machines that takes."""
    return max(1, math.ceil(pages / (MAX_WORKER_UTILIZATION * max(1, workers))))


def build_day(span: TimeRange, told: Mapping[str, Sequence[Line]], shop: ShopData, event: str = "") -> Day:
    """Given all answers, return the day."""
    return Day(
        span, parse_traffic(span, told), shop, event,
        {line["path"]: int(line["people"]) for line in told["wanted"]},
        {line["path"]: round(float(line["most_ms"])) for line in told["slow"]},
        {f"{line['app']}: {line['_msg']}": int(line["times"]) for line in told["errors"]},
        _peak_loads(span, told["work"]),
        tuple(_parse_logged_run(line) for line in deduplicate(told["runs"])),
        {line["machine"]: int(line["most"]) for line in told["busy"]},
    )  # fmt: skip


def _peak_loads(span: TimeRange, minutes: Sequence[Line]) -> tuple[PeakLoad, ...]:
    """Return the busiest minute of each column. Not every machine has a request in every minute, so the most count."""
    busiest = {n: PeakLoad(at) for n, at in enumerate(span.columns)}
    for line in minutes:
        n, pages, machines = _column(span, line), float(line["pages"]), int(line["machines"])
        if column := busiest.get(n):
            there = max(column.machines, machines)
            busier = pages > column.pages
            busiest[n] = PeakLoad(_entry_time(line), pages, there) if busier else replace(column, machines=there)
    return tuple(busiest.values())


def _parse_logged_run(line: Line) -> LoggedRun:
    """Given the line that is kept of a run, return what it changed."""
    words, outcome = line.get("command", line["_msg"]).split(), line.get("outcome", "ok")
    message = line["_msg"].partition(f", {outcome}: ")[2] or line["_msg"]
    return LoggedRun(_entry_time(line), words[1] if len(words) > 1 else "", message, outcome)
