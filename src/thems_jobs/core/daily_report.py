"""Figures for the daily and event reports: the LogsQL queries, and the parsing of their results."""

import json
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date, datetime, timedelta
from zoneinfo import ZoneInfo

from thems_jobs.core import renamed
from thems_jobs.core.demand import CLICK_S, TARGET_UTILIZATION, compute_busy_limit
from thems_jobs.core.humanize import format_iso
from thems_jobs.core.logs import DISTINCT_REQUESTS, ERROR_LEVEL_FILTER, REQUESTS, SHOP_CHECK, Line, deduplicate
from thems_jobs.core.outages import MIN_FAILED_PAGES, MIN_FAILED_SHARE, Outage, find_outages
from thems_jobs.core.outcome import Outcome, StepRun
from thems_jobs.core.plan import Action
from thems_jobs.core.record import AUTOSCALER
from thems_jobs.core.schema.platform import Tier

HUMAN_FILTER = 'robot:="-"'  # the load balancers tag bots, monitoring, health checks and staff
# A visitor is a client with a page view. Login attempts, payment callbacks and image requests do not count.
PAGE_VIEW_FILTER = f'{HUMAN_FILTER} method:=GET status:in(200,304) ajax:="-" !path:"/wp-" !path:~"[.][A-Za-z0-9]+$"'
BRUTE_FORCE_FILTER = (
    '((method:=POST path:~"wp-login|xmlrpc" !status:=302 !robot:=staff) or '
    '(status:in(403,404) path:~"[.](php|env|git|sql|bak|zip|ya?ml|aspx?|cgi)"))'
)
STATIC_FILES_FILTER = 'path:~"[.](jpe?g|png|gif|webp|avif|css|js|svg|ico|woff2?|map|mp4|pdf)$"'
# Makes errors of one kind equal. collapse_nums would take the start of "Access denied" for a hexadecimal number.
MASK_NUMBERS = r"replace_regexp (`\b[0-9a-f]{8,}\b|\b[0-9]+`, '<N>')"
SLOW_MS = 1000  # visitors notice delays from here on
BARS = 8  # rows in the charts of products, best sellers, slow pages and errors
MAX_PAGE_TITLES = 60  # page titles to fetch from the shop
MIN_PAGE_VIEWS = 20  # views needed before a page's response time is rated
LOG_HEARTBEAT_S = 900  # every VM logs at least once in this interval
BY_AUTOSCALER = f"(by {AUTOSCALER})"  # in the log message of its runs
SPIKE_LEAD_S = 15.0  # a traffic spike begins up to this long before the autoscaler's run
RETRY_GAP_S = 120.0  # during an overload, the autoscaler tries again within this time
COLUMNS = 30  # maximum per chart
STEPS_S = (60, 300, 900, 1800, 3600, 10800, 21600, 86400)  # possible column widths


@dataclass(frozen=True)
class TimeRange:
    """A time range in Unix time (seconds)."""

    start: float
    end: float

    @property
    def step_s(self) -> int:
        """The seconds covered by one chart column: an hour if the range is a day."""
        return next((step for step in STEPS_S if (self.end - self.start) / step <= COLUMNS), STEPS_S[-1])

    @property
    def columns(self) -> tuple[float, ...]:
        """The start time of each chart column."""
        return tuple(
            self.start + n * self.step_s for n in range(max(1, math.ceil((self.end - self.start) / self.step_s)))
        )


@dataclass(frozen=True)
class Sales:
    """Sales figures from WooCommerce. The field names are the JSON keys of resources/web/sales.php."""

    orders: int
    turnover: float  # revenue, net of refunds
    currency: str
    hanging: int = 0  # PayU payments that are unfinished or need manual review
    foreign: int = 0  # orders in other currencies, excluded from the revenue


@dataclass(frozen=True)
class Page:
    """A page's title and, for a product, its sales."""

    title: str
    product: bool = False
    sold: int = 0  # units


@dataclass(frozen=True)
class BestSeller:
    """A product's sales in the report's range. The field names are the JSON keys of resources/web/sales.php."""

    title: str
    sold: int  # units ordered, with all variations


@dataclass(frozen=True)
class ShopData:
    """Data from the shop: sales by time range, pages by path, and best sellers. Empty if the shop is unreachable."""

    sales: Mapping[TimeRange, Sales] = field(default_factory=dict)
    pages: Mapping[str, Page] = field(default_factory=dict)
    best_sellers: tuple[BestSeller, ...] = ()  # most sold first


@dataclass(frozen=True)
class Traffic:
    """Traffic figures from the load balancers' access logs."""

    visitors: int = 0
    requests: int = 0
    unlucky: int = 0  # visitors who saw an error
    waited: int = 0  # visitors who were sent to the waiting room
    arrived: int = 0  # visitors, and those who never got past the waiting room
    by_bots: int = 0
    guesses: int = 0  # brute-force logins and probes for sensitive files
    half_ms: int = 0  # median page response time
    orders: int = 0  # counted from thank-you pages; used only if WooCommerce is unreachable
    by_column: tuple[int, ...] = ()  # visitors
    silent: tuple[float, ...] = ()  # start times of the columns without any log entry


@dataclass(frozen=True)
class PeakLoad:
    """The busiest minute of a chart column: concurrent PHP requests (`pages`), and the number of web servers."""

    at: float
    pages: float = 0.0
    machines: int = 0
    unserved: float = 0.0  # requests that got the waiting room, for each one that a web server served

    @property
    def demand(self) -> float:
        """Concurrent requests if none had got the waiting room."""
        return self.pages * (1 + self.unserved)


@dataclass(frozen=True)
class LoggedRun:
    """A run that made changes: its subcommand, final message and outcome."""

    at: float
    command: str
    message: str
    outcome: str = "ok"
    is_automatic: bool = False  # started by the autoscaler


@dataclass(frozen=True)
class Day:
    """All data for one report. `event` is the event's name, or "" for a daily report."""

    span: TimeRange
    traffic: Traffic
    shop: ShopData = field(default_factory=ShopData)
    event: str = ""
    wanted: Mapping[str, int] = field(default_factory=dict)  # visitors by path
    slow: Mapping[str, int] = field(default_factory=dict)  # 95th percentile response time in ms, by path
    errors: Mapping[str, int] = field(default_factory=dict)
    work: tuple[PeakLoad, ...] = ()  # by column
    changes: tuple[LoggedRun, ...] = ()
    busy: Mapping[str, int] = field(default_factory=dict)  # load in percent in the busiest minute, by VM
    outages: tuple[Outage, ...] = ()

    @property
    def sales(self) -> Sales | None:
        """Orders and revenue; None if WooCommerce is unreachable."""
        return self.shop.sales.get(self.span)


def compute_day_range(day: date, zone: str, now: float = math.inf) -> TimeRange:
    """Return the range from a date's midnight in `zone` to the next midnight, or to `now` if that is earlier."""
    starts = [
        datetime(d.year, d.month, d.day, tzinfo=ZoneInfo(zone)).timestamp() for d in (day, day + timedelta(days=1))
    ]
    return TimeRange(starts[0], max(starts[0], min(starts[1], now)))


def shift_days_back(span: TimeRange, days: int, zone: str) -> TimeRange:
    """Return the range with the same local times, `days` days earlier."""
    ends = [datetime.fromtimestamp(at, ZoneInfo(zone)) for at in (span.start, span.end)]
    return TimeRange(*((end - timedelta(days=days)).timestamp() for end in ends))


def build_traffic_queries(span: TimeRange) -> dict[str, str]:
    """Return the LogsQL queries for the headline traffic figures, by name."""
    during, column = _time_filter(span), _time_buckets(span, span.step_s)
    requests = _request_filter(span)
    return {
        "visitors": f"{requests} {PAGE_VIEW_FILTER} | stats count_uniq(ip, agent) visitors",
        "orders": f'{requests} path:~"/order-received/" | extract "order-received/<order>/" from path '
        "| stats count_uniq(order) orders",
        "by_column": f"{requests} {PAGE_VIEW_FILTER} | stats by ({column}) count_uniq(ip, agent) visitors",
        "noted": f"{during} | stats by ({column}) count() lines",
    }


def build_report_queries(span: TimeRange, web: str = "") -> dict[str, str]:
    """Return all LogsQL queries for a report, by name. `web` is the prefix of the web servers' names."""
    during, requests = _time_filter(span), _request_filter(span)
    views = f"{requests} {PAGE_VIEW_FILTER}"
    often_slow = (
        f"{views} ms:>={SLOW_MS} | stats by (path) {REQUESTS} n | sort by (n desc, path) limit {MAX_PAGE_TITLES}"
    )
    return build_traffic_queries(span) | _build_load_queries(span, web) | {
        "total": f"{requests} | stats {REQUESTS} requests, {REQUESTS} if (robot:=1) by_bots, "
        f"{REQUESTS} if {BRUTE_FORCE_FILTER} guesses, "
        f"count_uniq(ip, agent) if ({HUMAN_FILTER} status:>=500 !maintenance:=1) unlucky, "
        f"count_uniq(ip, agent) if ({HUMAN_FILTER} status:=429 method:=GET) waited, "
        f"count_uniq(ip, agent) if (({PAGE_VIEW_FILTER}) or ({HUMAN_FILTER} waiting:=1)) arrived",
        "wanted": f"{views} | stats by (path) count_uniq(ip, agent) people "
        f"| sort by (people desc, path) | limit {MAX_PAGE_TITLES}",
        # Histograms, because quantile() would count duplicate entries.
        "times": f"{views} | math round(ms, 10) as took | stats by (took) {REQUESTS} views",
        "slow": f"{views} path:in({often_slow} | fields path) | math round(ms, 100) as took "
        f"| stats by (path, took) {REQUESTS} views",
        "errors": f"{during} {ERROR_LEVEL_FILTER} | hash(_msg) as id | {MASK_NUMBERS} "
        f"| stats by (app, _msg) count_uniq_hash(_time, machine, id) times | sort by (times desc, _msg) | limit {BARS}",
        "failed_checks": f'{during} {{app="{SHOP_CHECK}"}} {ERROR_LEVEL_FILTER} '
        '| extract_regexp "^customers cannot (?P<what>browse|buy):? ?(?P<why>.*)" from _msg | filter what:* '
        "| stats by (_time:1m, what, why) min(_time) first, max(_time) last",
        "failed_pages": f"{requests} !{STATIC_FILES_FILTER} !maintenance:=1 | stats by (_time:1m) {REQUESTS} requests, "
        f"{REQUESTS} if (status:>=500) failed, min(_time) if (status:>=500) first, max(_time) if (status:>=500) last "
        f"| filter failed:>={MIN_FAILED_PAGES} | math failed / requests as share | filter share:>={MIN_FAILED_SHARE}",
        "busy": f'{during} {{app="thems-busy"}} | extract "<percent> % busy" from _msg '
        "| stats by (machine) max(percent) most",
        "checked": f'{during} {{app="request"}} agent:="{SHOP_CHECK}" server:="{web}"* '
        f"| stats by ({_time_buckets(span, 60)}) count_uniq(server) servers",
        "runs": f'{during} {{app="thems-jobs"}} steps:>0',
    }  # fmt: skip


def _build_load_queries(span: TimeRange, web: str) -> dict[str, str]:
    """Return the queries for concurrent PHP requests by minute and server: one for each column, to limit their memory.

    Requests in the waiting room have no web server.
    """
    interval_s, served = 60 if span.step_s <= 3600 else 600, f'server:="{web}"*'
    return {
        f"work {n}": f"{_request_filter(TimeRange(at, min(at + span.step_s, span.end)))} ({served} or waiting:=1) "
        f"!{STATIC_FILES_FILTER} {DISTINCT_REQUESTS} | stats by ({_time_buckets(span, interval_s)}, server) "
        f"sum(ms) spent, count() if ({served}) served, count() requests, min(_time) first "
        f"| math spent / {1000 * interval_s} as pages"
        for n, at in enumerate(span.columns)
    }


def build_visits_query(span: TimeRange) -> str:
    """Return the query for GoAccess' input: all requests except those for static files and by the synthetic check."""
    fields = "_time, t, ip, method, path, status, bytes, ms, site, referer, agent"
    requests = f"{_request_filter(span)} !{STATIC_FILES_FILTER}"
    return f"{requests} | math floor(_time / 1000000000) as t | fields {fields}"


def build_event_query(event: str) -> str:
    """Return the query for an event's log entries, as written by `build_event_entries`."""
    return f'{{app="thems-jobs"}} event:={json.dumps(event)}'


def build_event_entries(outcome: Outcome) -> list[dict[str, str]]:
    """Return a log entry for each event that the run claimed capacity for, or ended.

    An event begins with its claim, and a traffic spike just before the run: its report must include the overload.
    """
    notes = {step.key: step.note for step in outcome.plan.steps}

    def build_entry(run: StepRun) -> dict[str, str]:
        note = notes.get(run.key, "")
        began_at = outcome.started_at - SPIKE_LEAD_S if outcome.started_by == AUTOSCALER else run.started_at
        phase, at = ("claimed", began_at) if note and not note.startswith("ended") else ("over", outcome.ended_at)
        return {"_time": format_iso(at), "event": run.target, "phase": phase, "_msg": f"{run.target}: {note or 'over'}"}

    done = [run for run in outcome.steps if run.action in (Action.CLAIM, Action.DROP_CLAIM) and run.outcome == "ok"]
    return [*{run.target: build_entry(run) for run in done}.values()]


def find_event_range(lines: Sequence[Line], until: float) -> TimeRange | None:
    """Return the last range before `until` (Unix time) in which an event held a claim, or None if it never did.

    It begins on a full minute, so that a chart's columns are those of the clock.
    """
    begun, span = 0.0, None
    for line in deduplicate(lines):
        at = _entry_time(line)
        if at >= until:
            break
        if line["phase"] == "claimed":
            begun = begun or at // 60 * 60
        elif begun:
            begun, span = 0.0, TimeRange(begun, at)
    return TimeRange(begun, until) if begun else span


def build_failed_scale_outs_query(span: TimeRange) -> str:
    """Return the query for the autoscaler's failed runs in the day before a traffic spike's claim."""
    before = TimeRange(span.start - 86400, span.start + 60)
    return f'{_time_filter(before)} {{app="thems-jobs"}} "{BY_AUTOSCALER}" outcome:in(refused,halted) | fields _time'


def extend_to_first_attempt(span: TimeRange, failed_runs: Sequence[Line]) -> TimeRange:
    """Return a traffic spike's range from its first attempt to scale out. Only a successful one stores a claim."""
    start = span.start
    for ended_at in sorted(map(_entry_time, failed_runs), reverse=True):
        if start - ended_at < RETRY_GAP_S:
            start = min(start, (ended_at - 2 * SPIKE_LEAD_S) // 60 * 60)  # being refused takes about as long again
    return TimeRange(start, span.end)


def _time_filter(span: TimeRange) -> str:
    return f"_time:[{format_iso(span.start)}, {format_iso(span.end)})"


def _time_buckets(span: TimeRange, width_s: int) -> str:
    """Return a grouping by time whose first bucket begins with the span. An offset moves buckets back in time."""
    return f"_time:{width_s}s offset {-round(1000 * span.start) % (1000 * width_s)}ms"


def _request_filter(span: TimeRange) -> str:
    return f'{_time_filter(span)} {{app="request"}} !agent:="{SHOP_CHECK}"'


def parse_traffic(span: TimeRange, results: Mapping[str, Sequence[Line]]) -> Traffic:
    """Return the traffic figures from the results, by query name, of the headline queries or of all queries."""
    total = _numbers([line for name in ("visitors", "orders", "total") for line in results.get(name, ())])
    visitors = {_column(span, line): int(line["visitors"]) for line in results["by_column"]}
    logged = {_column(span, line) for line in results["noted"]}
    return Traffic(
        **total, half_ms=_compute_quantile(results.get("times", ()), 0.5),
        by_column=tuple(visitors.get(n, 0) for n in range(len(span.columns))),
        silent=tuple(at for n, at in enumerate(span.columns) if n not in logged and span.step_s >= LOG_HEARTBEAT_S),
    )  # fmt: skip


def _compute_quantile(histogram: Iterable[Line], share: float) -> int:
    """Return the ms within which this share of the page views finished; 0 if there were none."""
    buckets = sorted((round(float(line["took"])), int(line["views"])) for line in histogram)
    left = share * sum(views for _, views in buckets)
    for ms, views in buckets:
        left -= views
        if left < 0:
            return ms
    return 0


def find_slow_pages(histograms: Iterable[Line]) -> dict[str, int]:
    """Return the slowest pages' 95th percentile in ms by path, slowest first, from the result of the query `slow`."""
    by_path = dict[str, list[Line]]()
    for line in histograms:
        by_path.setdefault(line["path"], []).append(line)
    rated = {
        path: _compute_quantile(lines, 0.95)
        for path, lines in sorted(by_path.items())
        if sum(int(line["views"]) for line in lines) >= MIN_PAGE_VIEWS
    }
    return dict(sorted(rated.items(), key=lambda page: -page[1])[:BARS])


def _column(span: TimeRange, line: Line) -> int:
    return int(round(_entry_time(line) - span.start, 2) // span.step_s)


def _entry_time(line: Line, name: str = "_time") -> float:
    return datetime.fromisoformat(line[name]).timestamp()


def _numbers(lines: Sequence[Line]) -> dict[str, int]:
    return {key: round(float(value)) for line in lines for key, value in line.items() if _is_number(value)}


def _is_number(text: str) -> bool:
    return text.replace(".", "", 1).isdigit()


def is_saturated(percent: int) -> bool:
    """Return whether a VM with this load (percent, over one minute) was overloaded."""
    return percent > 100 * TARGET_UTILIZATION


def count_machines_needed(load: PeakLoad, tier: Tier) -> int:
    """Return how many web servers the demand needs, including the waiting room's. The limits are the autoscaler's."""
    busy = min(load.pages, load.machines * tier.php_workers)  # the rest of `pages` was queued
    served = min(busy / compute_busy_limit(tier), load.machines / TARGET_UTILIZATION)  # a full server is no fuller
    queued = (load.pages - busy) / (TARGET_UTILIZATION * tier.php_workers)
    return max(1, math.ceil(round(served * (1 + load.unserved) + queued, 6)))


def build_day(span: TimeRange, results: Mapping[str, Sequence[Line]], shop: ShopData, event: str = "") -> Day:
    """Return the report's data from the results of all queries, by query name."""
    return Day(
        span, parse_traffic(span, results), shop, event,
        {line["path"]: int(line["people"]) for line in results["wanted"]},
        find_slow_pages(results["slow"]),
        {f"{line['app']}: {line['_msg']}": int(line["times"]) for line in results["errors"]},
        _peak_loads(span, results),
        tuple(parse_logged_run(line) for line in deduplicate(results["runs"])),
        {line["machine"]: int(line["most"]) for line in results["busy"]},
        find_outages(results["failed_checks"], results["failed_pages"]),
    )  # fmt: skip


def _peak_loads(span: TimeRange, results: Mapping[str, Sequence[Line]]) -> tuple[PeakLoad, ...]:
    """Return each column's busiest minute.

    Unless visitors had to wait in it, it gets the column's highest VM count: a VM can be idle for a minute.
    The synthetic check also reaches the VMs that get no visitor.
    """
    by_column = [dict[str, list[Line]]() for _ in span.columns]
    for line in (line for n in range(len(span.columns)) for line in results[f"work {n}"]):
        if 0 <= (n := _column(span, line)) < len(by_column):
            by_column[n].setdefault(line["_time"], []).append(line)
    ascending = sorted(results["checked"], key=lambda line: int(line["servers"]))
    peaks, checked = [], {_column(span, line): int(line["servers"]) for line in ascending}
    for n, (at, by_minute) in enumerate(zip(span.columns, by_column, strict=True)):
        minutes = [PeakLoad(at, machines=checked.get(n, 0)), *filter(None, map(_parse_minute, by_minute.values()))]
        peak = max(minutes, key=lambda one: (one.demand, -one.at))
        peaks.append(peak if peak.unserved else replace(peak, machines=max(one.machines for one in minutes)))
    return tuple(peaks)


def _parse_minute(lines: Sequence[Line]) -> PeakLoad | None:
    """Return a minute's load from its lines by server; None if nothing was served.

    Servers that joined after the waiting room had opened do not count: they were missing.
    """
    servers, waiting = ([line for line in lines if bool(int(line["served"])) is kind] for kind in (True, False))
    if not servers:
        return None
    opened_at = min((_entry_time(line, "first") for line in waiting), default=math.inf)
    machines = sum(_entry_time(line, "first") <= opened_at + CLICK_S for line in servers) or len(servers)
    unserved = sum(int(line["requests"]) for line in waiting) / sum(int(line["requests"]) for line in servers)
    return PeakLoad(_entry_time(lines[0]), math.fsum(float(line["pages"]) for line in servers), machines, unserved)


def parse_logged_run(line: Line) -> LoggedRun:
    """Parse a run's summary log entry, as `build_log_entry` writes it."""
    words, outcome = line.get("command", line["_msg"]).split(), line.get("outcome", "ok")
    message = line["_msg"].partition(f", {outcome}: ")[2] or line["_msg"]
    command = words[1] if len(words) > 1 else ""
    is_automatic = BY_AUTOSCALER in line["_msg"]
    return LoggedRun(_entry_time(line), renamed.COMMANDS.get(command, command), message, outcome, is_automatic)
