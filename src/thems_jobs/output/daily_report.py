"""The shop owner's report for a day or an event: charts, and key figures compared with earlier days."""

import itertools
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import unquote
from zoneinfo import ZoneInfo

from thems_jobs import __version__, resources
from thems_jobs.core import humanize
from thems_jobs.core.daily_report import (
    BARS,
    SLOW_MS,
    Day,
    LoggedRun,
    Sales,
    TimeRange,
    Traffic,
    count_machines_needed,
    is_saturated,
    shift_days_back,
)
from thems_jobs.core.machines.identity import find_tier
from thems_jobs.core.outages import Outage
from thems_jobs.core.record import SPIKE_PREFIX
from thems_jobs.core.schema.platform import Platform
from thems_jobs.output.report import create_environment, write_atomically, write_message

Earlier = Mapping[int, tuple[Traffic, Sales | None]]  # by number of days earlier
GOACCESS_FILE = "visits.html"  # written next to the daily report
MARKS = 5  # time labels below a chart
MAX_GRID_LINES = 4  # above a chart's base line
OUTAGE_EFFECTS = {
    "browse": "customers could not open the shop",
    "buy": "customers could not buy",
    "errors": "many pages showed an error",
}
# Non-technical labels by command. Other commands are listed only if they fail.
COMMAND_LABELS = {
    "scale": "Servers scaled for an event",
    "provision": "Servers set up",
    "os-upgrade": "Operating system updated",
    "os-rollback": "Operating system update undone",
    "wordpress-update": "Shop updated",
    "wordpress-rollback": "Shop update undone",
    "galera-recover": "Database restarted",
    "restore": "Database restored from a backup",
    "certificate": "Certificate renewed",
    "load-test": "Load test",
}
AUTOSCALING_LABEL = "Servers scaled automatically"


@dataclass(frozen=True)
class Number:
    """A key figure, with sentences that compare it with earlier days."""

    name: str
    shown: str
    compared: tuple[str, ...] = ()


@dataclass(frozen=True)
class Bar:
    """A horizontal chart bar. `length` is a percentage of the longest; `shown` is the formatted value."""

    name: str
    length: float
    shown: str


@dataclass(frozen=True)
class Column:
    """A chart column: foreground and background heights in percent of the scale, axis label (or "") and tooltip."""

    front: float
    back: float
    mark: str
    tooltip: str


@dataclass(frozen=True)
class Chart:
    """A column chart. `scale` has the labels of its evenly spaced grid lines, from the top down to "0"."""

    columns: list[Column]
    scale: list[str]


# Text


def format_summary(day: Day, zone: str) -> str:
    """Return the headline, and a sentence on outages if there were any."""
    return f"{_format_headline(day, zone)} {summarize_outages(day)}".strip()


def summarize_outages(day: Day) -> str:
    """Return the number of outages and their total length as a sentence; "" if there were none."""
    minutes = humanize.format_count(sum(outage.minutes for outage in day.outages), "minute")
    if len(day.outages) > 1:
        return f"There were {len(day.outages)} outages, {minutes} in all."
    return f"There was an outage of {minutes}." if day.outages else ""


def describe_outage(outage: Outage, span: TimeRange, zone: str) -> str:
    """Return an outage's start, end, length, effect and reason as a sentence, with dates if the span has several."""
    first, last, start, end = (
        datetime.fromtimestamp(at, ZoneInfo(zone)) for at in (span.start, span.end - 1, outage.start, outage.end)
    )
    dated = "%-d %B, %-H:%M"
    begin = start.strftime("%-H:%M" if first.date() == last.date() else dated)
    until = end.strftime("%-H:%M" if first.date() == last.date() or start.date() == end.date() else dated)
    minutes = humanize.format_count(outage.minutes, "minute")
    reason = outage.reason and f": {outage.reason.removesuffix('.')}"
    return f"From {begin} to {until} ({minutes}), {OUTAGE_EFFECTS[outage.effect]}{reason}."


def _format_headline(day: Day, zone: str) -> str:
    """Return the period, visitors, orders and revenue as one sentence."""
    traffic, sales = day.traffic, day.sales
    orders = sales.orders if sales else traffic.orders
    people = humanize.format_count(traffic.visitors, "person", "people") if traffic.visitors else "No one"
    visited = "The number of visitors is unknown" if _has_no_logs(day) else f"{people} visited the shop"
    if not _knows_orders(traffic, sales):
        return f"{format_period(day, zone)}: {visited}."
    placed = humanize.format_count(orders, "order") if orders else "no orders"
    worth = f" for {format_revenue(sales)}" if sales and orders else ""
    return f"{format_period(day, zone)}: {visited}{_joined(traffic, orders)} {placed}{worth}."


def _knows_orders(traffic: Traffic, sales: Sales | None) -> bool:
    """Return whether the order count is known. Without WooCommerce data, zero is inconclusive."""
    return sales is not None or traffic.orders > 0


def _joined(traffic: Traffic, orders: int) -> str:
    return " and placed" if traffic.visitors and orders else "; there were" if orders != 1 else "; there was"


def format_period(day: Day, zone: str) -> str:
    """Return the day's date, or the event's name and time."""
    start, end = (datetime.fromtimestamp(at, ZoneInfo(zone)) for at in (day.span.start, day.span.end))
    if not day.event:
        return f"{start:%A, %-d %B %Y}" + ("" if f"{end:%H:%M}" == "00:00" else f", until {end:%H:%M}")
    last = f"{end:%H:%M}" if start.date() == end.date() else f"{end:%-d %B, %H:%M}"
    return f"{_name_event(day)}, {start:%A, %-d %B %Y, %H:%M} to {last}"


def _name_event(day: Day) -> str:
    return "Traffic spike" if day.event.startswith(SPIKE_PREFIX) else day.event


def format_revenue(sales: Sales) -> str:
    """Format the revenue, for example "12,300 PLN"."""
    return f"{sales.turnover:,.0f} {sales.currency}".replace("-", "−")


def format_comparison(now: float, before: float, than: str, countable: bool = True) -> str:
    """Compare two numbers, for example "12 % more than on Monday". Return "" if the earlier one is not positive."""
    if before <= 0:
        return ""
    percent, word = round(100 * (now / before - 1)), "many" if countable else "much"
    if percent >= 200:
        return f"{now / before:,.0f} times as {word} as {than}"
    if percent == 0:
        return f"as {word} as {than}"
    return f"{abs(percent)} % {'more' if percent > 0 else 'fewer' if countable else 'less'} than {than}"


def build_key_figures(day: Day, earlier: Earlier, zone: str) -> list[Number]:
    """Return visitors, orders and revenue, each compared with the earlier days."""
    names = {days: _day_named(day.span, days, zone) for days in earlier}

    def against(now: float, value: Callable[[Traffic, Sales | None], float], countable: bool = True) -> tuple[str, ...]:
        sentences = (format_comparison(now, value(*then), names[days], countable) for days, then in earlier.items())
        return tuple(filter(None, sentences))

    def visitors(traffic: Traffic, _sales: Sales | None) -> float:
        return 0 if traffic.silent else traffic.visitors  # incomplete counts are not compared

    def orders(traffic: Traffic, sales: Sales | None) -> float:
        return sales.orders if sales else 0 if traffic.silent else traffic.orders

    traffic, sales = day.traffic, day.sales
    people, ordered = visitors(traffic, sales), int(orders(traffic, sales))
    counted = "–" if _has_no_logs(day) else f"{traffic.visitors:,}"
    found = [Number("Visitors", counted, against(people, visitors) if people else ())]
    if _knows_orders(traffic, sales):
        found.append(Number("Orders", f"{ordered:,}", against(ordered, orders)))
    if sales:
        found.append(
            Number(
                "Revenue", format_revenue(sales), against(sales.turnover, lambda _, s: s.turnover if s else 0, False)
            )
        )
        if sales.orders and sales.turnover > 0:
            average = f"{sales.turnover / sales.orders:,.0f} {sales.currency}"
            rate = f"1 in {people / sales.orders:,.0f} visitors ordered" if people > sales.orders else ""
            found.append(Number("Average order", average, (rate,) if rate else ()))
    return found


def _has_no_logs(day: Day) -> bool:
    return len(day.traffic.silent) == len(day.span.columns)


def _day_named(span: TimeRange, days: int, zone: str) -> str:
    if days == 1:
        return f"on {datetime.fromtimestamp(shift_days_back(span, 1, zone).start, ZoneInfo(zone)):%A}"
    return "a week before"


def list_remarks(day: Day, platform: Platform) -> list[str]:
    """Return non-technical remarks on errors, waiting visitors, payments, bots and attacks."""
    traffic, sales, sentences = day.traffic, day.sales, list[str]()
    if traffic.silent:
        sentences.append(f"No visits were recorded {_hours(day, platform.time_zone)}, so some visitors may be missing.")
    if traffic.requests:
        unlucky = humanize.format_count(traffic.unlucky, "visitor") if traffic.unlucky else "No visitor"
        median = format_seconds(max(traffic.half_ms, 100))  # the page cache takes less, which would show as "0.0 s"
        sentences.append(f"{unlucky} saw an error. Half of all pages loaded within {median}.")
    if traffic.waited:
        waited = humanize.format_count(traffic.waited, "visitor")
        sentences.append(f"{waited} had to wait because the shop was overloaded or they sent too many requests.")
    if (lost := traffic.arrived - traffic.visitors) > 0:
        people = humanize.format_count(lost, "person", "people")
        sentences.append(f"{people} never got past the waiting room. The number of visitors does not include them.")
    if sales and sales.hanging:
        sentences.append(f"Stuck PayU payments: {sales.hanging}. They are listed on the WordPress dashboard.")
    if sales and sales.foreign:
        sentences.append(
            f"{humanize.format_count(sales.foreign, 'order')} in other currencies, not included in the revenue."
        )
    if traffic.by_bots:
        sentences.append(f"{100 * traffic.by_bots / traffic.requests:.0f} % of all requests came from bots.")
    if traffic.guesses:
        attempts = humanize.format_count(traffic.guesses, "attempt")
        sentences.append(f"{attempts} to guess passwords or find security flaws in the shop.")
    return sentences


def _hours(day: Day, zone: str) -> str:
    """Describe the gaps in the access log, for example "from 3:00 to 5:00"."""
    silent, step, parts = set(day.traffic.silent), day.span.step_s, list[str]()
    if len(silent) == len(day.span.columns):
        return "during this period"
    for at in sorted(silent):
        if at - step not in silent:
            end = next(later for later in range(int(at), int(day.span.end) + step + 1, step) if later not in silent)
            times = (datetime.fromtimestamp(moment, ZoneInfo(zone)) for moment in (at, end))
            parts.append("from {:%-H:%M} to {:%-H:%M}".format(*times))
    return " and ".join(parts)


def format_seconds(ms: float) -> str:
    """Format milliseconds as seconds, for example "0.2 s" or "12 s"."""
    return f"{ms / 1000:.1f} s" if ms < 9_950 else f"{ms / 1000:.0f} s"


def describe_web_usage(day: Day, platform: Platform) -> str:
    """Return a sentence on how many web servers were needed at the peak, to help plan the next event."""
    busiest = max(day.work, key=lambda work: work.demand, default=None)
    if busiest is None or not busiest.pages:
        return "The web servers were idle."
    tier = platform.tiers[platform.balancing.web_tier]
    needed = count_machines_needed(busiest, tier)
    available = humanize.format_count(busiest.machines, "web server")
    begin = f"At the peak, at {datetime.fromtimestamp(busiest.at, ZoneInfo(platform.time_zone)):%-H:%M},"
    if busiest.unserved and needed <= busiest.machines:  # for less than a minute
        return f"{begin} a short burst overloaded {available}, so some visitors waited."
    if needed > busiest.machines:
        has_waited = busiest.unserved or busiest.pages > busiest.machines * tier.php_workers
        effect = ", so some visitors waited" if has_waited else ""
        return f"{begin} {needed} web servers were needed instead of {busiest.machines}{effect}."
    if needed < busiest.machines and tier.minimum < busiest.machines:
        return f"{begin} {max(needed, tier.minimum)} of {available} would have been enough."
    return f"{begin} the load on {available} was {'about right' if needed == busiest.machines else 'low'}."


def describe_other_usage(day: Day, platform: Platform) -> str:
    """Return sentences on the peak load of the load balancers, the database and its proxies; "" without data.

    In these tiers one VM takes all requests, or all writes. So the busiest VM counts, and the advice is a larger one.
    """
    cluster = platform.database.cluster if platform.database else None
    names = {cluster.tier: "the database", cluster.proxy_tier: "the database proxies"} if cluster else {}
    names[platform.balancing.balancer_tier] = "the load balancers"
    busy = {tier: [day.busy[name] for name in day.busy if find_tier(platform, name) == tier] for tier in names}
    most = {names[tier]: max(percents) for tier, percents in busy.items() if percents}
    sentences = [f"Peak load: {', '.join(f'{name} {percent} %' for name, percent in most.items())}."] if most else []
    sentences += [f"Larger servers were needed for {name}." for name, percent in most.items() if is_saturated(percent)]
    return " ".join(sentences)


# Charts


def build_bars(values: Mapping[str, float], show: Callable[[float], str] = "{:,}".format) -> list[Bar]:
    """Return a bar for each named value, formatted by `show`."""
    most = max(values.values(), default=0) or 1
    return [Bar(name, round(100 * value / most, 1), show(value)) for name, value in values.items()]


def build_product_bars(day: Day) -> list[Bar]:
    """Return the most viewed products with their sales. Without WooCommerce data, find products by URL."""
    pages = day.shop.pages
    if pages:
        found = {path: people for path, people in day.wanted.items() if path in pages and pages[path].product}
    else:
        found = {path: people for path, people in day.wanted.items() if path.startswith("/product/")}
    chosen = [*found.items()][:BARS]
    most = max((people for _, people in chosen), default=0) or 1
    return [
        Bar(get_page_title(path, day), round(100 * people / most, 1),
            f"{people:,}" + (f", {pages[path].sold:,} sold" if path in pages and pages[path].sold else ""))
        for path, people in chosen
    ]  # fmt: skip


def build_best_seller_bars(day: Day) -> list[Bar]:
    """Return the products that sold most. Two products may have the same title."""
    best = day.shop.best_sellers
    most = max((product.sold for product in best), default=0) or 1
    return [Bar(product.title, round(100 * product.sold / most, 1), f"{product.sold:,} sold") for product in best]


def get_page_title(path: str, day: Day) -> str:
    """Return a page's WordPress title, or a title derived from its path."""
    if path == "/":
        return "Home page"
    title = day.shop.pages[path].title if path in day.shop.pages else ""
    return title or unquote(path).strip("/").removeprefix("product/").replace("-", " ").capitalize()


def build_scale(highest: float) -> list[int]:
    """Return round values for a chart's grid lines, from the first that is at least `highest` down to 0."""
    steps = (digit * 10**power for power in itertools.count() for digit in (1, 2, 5))
    step = next(step for step in steps if highest <= MAX_GRID_LINES * step)
    return [*range(step * max(1, math.ceil(highest / step)), -1, -step)]


def build_chart(span: TimeRange, zone: str, front: Sequence[float], back: Sequence[float], tooltip: str) -> Chart:
    """Return a span's chart. `tooltip` is a format string for the time, front value and back value."""
    scale = build_scale(max((*front, *back), default=0))
    most, found, marks = scale[0], list[Column](), _marks(span, zone)
    for at, now, then in zip(span.columns, front, back, strict=True):
        clock = f"{datetime.fromtimestamp(at, ZoneInfo(zone)):%-H:%M}"
        text = tooltip.format(clock, f"{now:,.0f}", f"{then:,.0f}")
        found.append(Column(round(100 * now / most, 1), round(100 * then / most, 1), marks.get(at, ""), text))
    return Chart(found, [f"{value:,}" for value in scale])


def _marks(span: TimeRange, zone: str) -> dict[float, str]:
    """Return the axis labels by column time: every six hours for a day, otherwise up to MARKS evenly spaced."""
    clocks = {at: datetime.fromtimestamp(at, ZoneInfo(zone)) for at in span.columns}
    every = -(-len(clocks) // MARKS)
    if span.step_s == 3600:
        return {at: f"{clock:%-H:%M}" for at, clock in clocks.items() if clock.hour % 6 == 0}
    form = "%-d %b" if span.step_s >= 10800 else "%-H:%M"
    return {at: clock.strftime(form) for n, (at, clock) in enumerate(clocks.items()) if n % every == 0}


def build_visitors_chart(day: Day, earlier: Earlier, zone: str) -> Chart:
    """Return visitors over time against the previous day, aligned by local time: days may have 23 or 25 hours."""
    then = earlier[1][0] if 1 in earlier else Traffic()
    hours = dict[tuple[int, str], int]()
    before = shift_days_back(day.span, 1, zone)
    for at, count in zip(before.columns, then.by_column, strict=False):
        hours.setdefault(_wall_clock_key(at, before, zone), count)
    back = [hours.get(_wall_clock_key(at, day.span, zone), 0) for at in day.span.columns]
    name = _day_named(day.span, 1, zone)
    return build_chart(
        day.span, zone, day.traffic.by_column or [0] * len(back), back, f"{{}}: {{}} visitors, {{}} {name}"
    )


def _wall_clock_key(at: float, span: TimeRange, zone: str) -> tuple[int, str]:
    moment, start = (datetime.fromtimestamp(one, ZoneInfo(zone)) for one in (at, span.start))
    return (moment.date() - start.date()).days, f"{moment:%H:%M}"


def build_machines_chart(day: Day, platform: Platform) -> Chart:
    """Return the number of web servers needed over time, against the number available."""
    tier = platform.tiers[platform.balancing.web_tier]
    needed = [  # while visitors waited, no server was spare, even if the rest of that minute was quiet
        max(count_machines_needed(work, tier), work.machines if work.unserved else 0) if work.pages else 0
        for work in day.work
    ]
    available = [work.machines for work in day.work]
    chart = build_chart(day.span, platform.time_zone, needed, available, "{}: {} needed, {} available")
    is_pending = day.event and not available[-1]  # the last seconds of an event have not reached the log server
    return Chart(chart.columns[:-1], chart.scale) if is_pending else chart


# Rendering


def list_changes(day: Day, zone: str) -> list[tuple[str, str, str]]:
    """Return (local time, label, result message) for each run that changed the shop or failed."""
    return [
        (
            f"{datetime.fromtimestamp(change.at, ZoneInfo(zone)):%-H:%M}",
            _about(change),
            change.message.removeprefix("Done: "),
        )
        for change in day.changes
        if change.command in COMMAND_LABELS or change.outcome not in ("ok", "degraded")
    ]


def _about(change: LoggedRun) -> str:
    label = AUTOSCALING_LABEL if change.is_automatic else COMMAND_LABELS.get(change.command, change.command)
    return label if change.outcome in ("ok", "degraded") else f"Not finished: {label[:1].lower()}{label[1:]}"


def build_context(day: Day, earlier: Earlier, platform: Platform, details: str = "") -> dict[str, Any]:
    """Return the template context. `details` is the file name of the GoAccess report, or ""."""
    zone = platform.time_zone
    date, _, sentence = _format_headline(day, zone).partition(": ")
    slow = {get_page_title(path, day): ms for path, ms in day.slow.items() if ms >= SLOW_MS}
    visitors = build_visitors_chart(day, earlier, zone)
    machines = build_machines_chart(day, platform) if any(work.pages for work in day.work) else Chart([], [])
    return {
        "day": day, "event": _name_event(day), "shop": _shop(platform), "date": date, "said": sentence,
        "numbers": build_key_figures(day, earlier, zone),
        "downtime": summarize_outages(day), "outages": [describe_outage(one, day.span, zone) for one in day.outages],
        "visitors": visitors.columns, "visitors_scale": visitors.scale, "per": _format_step(day.span),
        "before": _day_named(day.span, 1, zone), "compares": any(one.back for one in visitors.columns),
        "machines": machines.columns, "machines_scale": machines.scale,
        "best": build_best_seller_bars(day),
        "used": f"{describe_web_usage(day, platform)} {describe_other_usage(day, platform)}".strip(),
        "wanted": build_product_bars(day), "slow": build_bars(slow, format_seconds),
        "known": list_remarks(day, platform), "changes": list_changes(day, zone), "errors": build_bars(day.errors),
        "details": details, "zone": zone, "version": __version__,
    }  # fmt: skip


def _format_step(span: TimeRange) -> str:
    """Return what one chart column covers, for example "hour" or "15 minutes"."""
    if 60 < span.step_s < 3600:
        return f"{span.step_s // 60} minutes"
    return {60: "minute", 3600: "hour", 86400: "day"}.get(span.step_s, f"{span.step_s // 3600} hours")


def _shop(platform: Platform) -> str:
    return platform.shop.url.partition("://")[2] if platform.shop else platform.name


def render_html(context: Mapping[str, Any], template: str = "day.html.j2") -> str:
    """Render a template as a self-contained page. Text from visitors is escaped."""
    return create_environment().get_template(template).render(context)


def render_email(context: Mapping[str, Any], address: str) -> str:
    """Render the report for email clients, which do not show SVG. `address` is the full report's URL, or ""."""
    return render_html({**context, "address": address}, "day-mail.html.j2")


def write_day(context: Mapping[str, Any], folder: Path, name: str = "report", visits: str = "") -> None:
    """Write the report, its stylesheet and the GoAccess page (`visits`). Jenkins blocks inline styles."""
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(folder / "day.css", resources.find_resource("report", "day.css").read_text())
    if visits:
        write_atomically(folder / GOACCESS_FILE, visits)
    write_atomically(folder / f"{name}.html", render_html(context))


def write_summary(summary: str, folder: Path) -> None:
    """Write the summary that Jenkins shows on the build page."""
    write_message(summary, folder)
