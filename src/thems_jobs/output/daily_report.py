"""A day or an event of the shop as one page for its owner: pictures, and each number beside those of earlier days."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any
from urllib.parse import unquote
from zoneinfo import ZoneInfo

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from thems_jobs import __version__, resources
from thems_jobs.core import humanize
from thems_jobs.core.daily_report import (
    BARS,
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
from thems_jobs.core.schema.platform import Platform
from thems_jobs.output.report import write_atomically, write_message

Earlier = Mapping[int, tuple[Traffic, Sales | None]]  # by how many days before
SLOW_MS = 1000  # what people notice
GOACCESS_FILE = "visits.html"  # GoAccess' page, beside ours
MARKS = 5  # of the time, below a chart
# What a run did, by its command. Whatever is not here changes nothing that an owner cares for.
COMMAND_LABELS = {
    "scale": "Machines for an event",
    "provision": "Machines set up",
    "os-upgrade": "Updates of the operating system",
    "os-rollback": "Updates of the operating system taken back",
    "wordpress-update": "A new version of the shop",
    "wordpress-rollback": "Back to the version of the shop before",
    "galera-recover": "The database started again",
    "restore": "Back to a copy of the database",
    "certificate": "A new certificate",
}


@dataclass(frozen=True)
class Number:
    """One of the numbers on top, and sentences that compare it with earlier days."""

    name: str
    shown: str
    compared: tuple[str, ...] = ()


@dataclass(frozen=True)
class Bar:
    """A bar of a chart; `length` is percent of the longest."""

    name: str
    length: float
    shown: str


@dataclass(frozen=True)
class Column:
    """A column of a chart: how high it is, and what stands behind it, in percent of the highest; its mark may be ""."""

    front: float
    back: float
    mark: str
    said: str


# Words


def format_summary(day: Day, zone: str) -> str:
    """Given a day, return its most important numbers as a sentence that can be read aloud."""
    traffic, sales = day.traffic, day.sales
    orders = sales.orders if sales else traffic.orders
    people = humanize.format_count(traffic.visitors, "person", "people") if traffic.visitors else "Nobody"
    if len(traffic.silent) == len(day.span.columns):
        visited = "How many people visited the shop is not known"
    else:
        visited = f"{people} visited the shop"
    if not _knows_orders(traffic, sales):
        return f"{format_period(day, zone)}: {visited}."
    placed = humanize.format_count(orders, "order") if orders else "no orders"
    worth = f" for {format_revenue(sales)}" if sales and orders else ""
    return f"{format_period(day, zone)}: {visited}{_joined(traffic, orders)} {placed}{worth}."


def _knows_orders(traffic: Traffic, sales: Sales | None) -> bool:
    """Without WooCommerce, nobody knows whether there were none."""
    return sales is not None or traffic.orders > 0


def _joined(traffic: Traffic, orders: int) -> str:
    return " and placed" if traffic.visitors and orders else "; there were" if orders != 1 else "; there was"


def format_period(day: Day, zone: str) -> str:
    """Return the day's date, or the event's name and time."""
    start, end = (datetime.fromtimestamp(at, ZoneInfo(zone)) for at in (day.span.start, day.span.end))
    if not day.event:
        return f"{start:%A, %-d %B %Y}" + ("" if f"{end:%H:%M}" == "00:00" else f", until {end:%H:%M}")
    last = f"{end:%H:%M}" if start.date() == end.date() else f"{end:%-d %B, %H:%M}"
    return f"{day.event}, {start:%A, %-d %B %Y, %H:%M} to {last}"


def format_revenue(sales: Sales) -> str:
    """Return a turnover: 12,300 PLN."""
    return f"{sales.turnover:,.0f} {sales.currency}".replace("-", "−")


def format_comparison(now: float, before: float, than: str, countable: bool = True) -> str:
    """Given a number and an earlier one, return how they differ: 12 % more than on Monday. "" if there was none."""
    if before <= 0:
        return ""
    percent, word = round(100 * (now / before - 1)), "many" if countable else "much"
    if percent >= 200:
        return f"{now / before:,.0f} times as {word} as {than}"
    if percent == 0:
        return f"as {word} as {than}"
    return f"{abs(percent)} % {'more' if percent > 0 else 'fewer' if countable else 'less'} than {than}"


def build_key_figures(day: Day, earlier: Earlier, zone: str) -> list[Number]:
    """Return visitors, orders and turnover, each compared with the earlier days."""
    names = {days: _day_named(day.span, days, zone) for days in earlier}

    def against(now: float, value: Callable[[Traffic, Sales | None], float], countable: bool = True) -> tuple[str, ...]:
        said = (format_comparison(now, value(*then), names[days], countable) for days, then in earlier.items())
        return tuple(filter(None, said))

    def visitors(traffic: Traffic, _sales: Sales | None) -> float:
        return 0 if traffic.silent else traffic.visitors  # what is only known in part is compared with nothing

    def orders(traffic: Traffic, sales: Sales | None) -> float:
        return sales.orders if sales else 0 if traffic.silent else traffic.orders

    traffic, sales = day.traffic, day.sales
    people, ordered = visitors(traffic, sales), int(orders(traffic, sales))
    found = [Number("Visitors", f"{traffic.visitors:,}", against(people, visitors) if people else ())]
    if _knows_orders(traffic, sales):
        found.append(Number("Orders", f"{ordered:,}", against(ordered, orders)))
    if sales:
        found.append(
            Number(
                "Turnover", format_revenue(sales), against(sales.turnover, lambda _, s: s.turnover if s else 0, False)
            )
        )
        if sales.orders and sales.turnover > 0:
            average = f"{sales.turnover / sales.orders:,.0f} {sales.currency}"
            rate = f"1 in {people / sales.orders:,.0f} visitors ordered" if people > sales.orders else ""
            found.append(Number("An order, on average", average, (rate,) if rate else ()))
    return found


def _day_named(span: TimeRange, days: int, zone: str) -> str:
    if days == 1:
        return f"on {datetime.fromtimestamp(shift_days_back(span, 1, zone).start, ZoneInfo(zone)):%A}"
    return "a week before"


def list_remarks(day: Day, platform: Platform) -> list[str]:
    """Return a sentence for all that an owner may want to know of how the shop worked."""
    traffic, sales, said = day.traffic, day.sales, list[str]()
    if traffic.silent:
        said.append(
            f"Nothing was written down {_hours(day, platform.time_zone)}, so there were more visitors than shown."
        )
    if traffic.requests:
        unlucky = humanize.format_count(traffic.unlucky, "visitor") if traffic.unlucky else "No visitor"
        said.append(f"{unlucky} saw an error. Half of all pages came within {format_seconds(traffic.half_ms)}.")
    if traffic.waited:
        said.append(
            f"{humanize.format_count(traffic.waited, 'visitor')} had to wait: the shop was full, or they asked too often."
        )
    if sales and sales.hanging:
        said.append(f"Payments through PayU that hang: {sales.hanging}. WordPress' start page for staff names them.")
    if sales and sales.foreign:
        said.append(f"{humanize.format_count(sales.foreign, 'order')} in other currencies, not part of the turnover.")
    if traffic.by_robots:
        said.append(f"{100 * traffic.by_robots / traffic.requests:.0f} % of all requests came from robots.")
    if traffic.guesses:
        said.append(
            f"{humanize.format_count(traffic.guesses, 'time')}, somebody tried passwords, or looked for holes in the shop."
        )
    return said


def _hours(day: Day, zone: str) -> str:
    """Return when nothing was written down: from 3:00 to 5:00."""
    silent, step, parts = set(day.traffic.silent), day.span.step_s, list[str]()
    if len(silent) == len(day.span.columns):
        return "in all this time"
    for at in sorted(silent):
        if at - step not in silent:
            end = next(later for later in range(int(at), int(day.span.end) + step + 1, step) if later not in silent)
            times = (datetime.fromtimestamp(moment, ZoneInfo(zone)) for moment in (at, end))
            parts.append("from {:%-H:%M} to {:%-H:%M}".format(*times))
    return " and ".join(parts)


def format_seconds(ms: float) -> str:
    """Given milliseconds, return 0.2 s or 3 s."""
    return f"{ms / 1000:.1f} s" if ms < 9_950 else f"{ms / 1000:.0f} s"


def describe_web_usage(day: Day, platform: Platform) -> str:
    """Return in a sentence how many web machines were needed, so that the next event is planned from facts."""
    busiest = max(day.work, key=lambda work: work.pages, default=None)
    if busiest is None or not busiest.pages:
        return "The web machines had nothing to do."
    tier = platform.tiers[platform.balancing.web_tier]
    needed, there = (
        count_machines_needed(busiest.pages, tier.php_workers),
        humanize.format_count(busiest.machines, "web machine"),
    )
    begin = f"When it was busiest, at {datetime.fromtimestamp(busiest.at, ZoneInfo(platform.time_zone)):%-H:%M},"
    if needed > busiest.machines:
        return f"{begin} {needed} web machines would have been right, not {busiest.machines}: some people waited."
    if needed < busiest.machines and tier.minimum < busiest.machines:
        return f"{begin} {max(needed, tier.minimum)} of {there} would have done."
    return f"{begin} {there} had enough to do." if needed == busiest.machines else f"{begin} {there} had little to do."


def describe_other_usage(day: Day, platform: Platform) -> str:
    """Return how busy the balancers, the database and its proxies were, or "".

    One machine of each does all the work, and the others stand by: more of them make nothing quicker.
    """
    cluster = platform.database.cluster if platform.database else None
    names = {cluster.tier: "the database", cluster.proxy_tier: "its proxies"} if cluster else {}
    names[platform.balancing.balancer_tier] = "the balancers"
    busy = {tier: [day.busy[name] for name in day.busy if find_tier(platform, name) == tier] for tier in names}
    most = {names[tier]: max(percents) for tier, percents in busy.items() if percents}
    said = [f"Busy at most: {', '.join(f'{name} {percent} %' for name, percent in most.items())}."] if most else []
    said += [
        f"Larger machines would have been right for {name}." for name, percent in most.items() if is_saturated(percent)
    ]
    there, minimum = (len(busy[cluster.tier]), platform.tiers[cluster.tier].minimum) if cluster else (0, 0)
    if there > minimum:
        said.append(f"{minimum} of {there} database machines would have done: one works, and the others stand by.")
    return " ".join(said)


# Pictures


def build_bars(values: Mapping[str, float], show: Callable[[float], str] = "{:,}".format) -> list[Bar]:
    """Given numbers by name, return a bar for each."""
    most = max(values.values(), default=0) or 1
    return [Bar(name, round(100 * value / most, 1), show(value)) for name, value in values.items()]


def build_product_bars(day: Day) -> list[Bar]:
    """Return the products that most people looked at, with what was sold. Without WooCommerce, their addresses tell."""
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


def get_page_title(path: str, day: Day) -> str:
    """Return what people call a page."""
    if path == "/":
        return "Start page"
    title = day.shop.pages[path].title if path in day.shop.pages else ""
    return title or unquote(path).strip("/").removeprefix("product/").replace("-", " ").capitalize()


def build_columns(span: TimeRange, zone: str, front: Sequence[float], back: Sequence[float], said: str) -> list[Column]:
    """Given two numbers for each column of a span, return the columns. `said` has places for time, front and back."""
    most, found, marks = max((*front, *back), default=0) or 1, list[Column](), _marks(span, zone)
    for at, now, then in zip(span.columns, front, back, strict=True):
        clock = f"{datetime.fromtimestamp(at, ZoneInfo(zone)):%-H:%M}"
        text = said.format(clock, f"{now:,.0f}", f"{then:,.0f}")
        found.append(Column(round(100 * now / most, 1), round(100 * then / most, 1), marks.get(at, ""), text))
    return found


def _marks(span: TimeRange, zone: str) -> dict[float, str]:
    """Return which columns have the time below them: every six hours of a day, or some of a shorter time."""
    clocks = {at: datetime.fromtimestamp(at, ZoneInfo(zone)) for at in span.columns}
    every = -(-len(clocks) // MARKS)
    if span.step_s == 3600:
        return {at: f"{clock:%-H:%M}" for at, clock in clocks.items() if clock.hour % 6 == 0}
    form = "%-d %b" if span.step_s >= 10800 else "%-H:%M"
    return {at: clock.strftime(form) for n, (at, clock) in enumerate(clocks.items()) if n % every == 0}


def build_visitors_chart(day: Day, earlier: Earlier, zone: str) -> list[Column]:
    """Return visitors by hour and those of the day before, by the clock on the wall: days may have 23 or 25 hours."""
    then = earlier[1][0] if 1 in earlier else Traffic()
    hours = dict[tuple[int, str], int]()
    before = shift_days_back(day.span, 1, zone)
    for at, count in zip(before.columns, then.by_column, strict=False):
        hours.setdefault(_wall_clock_key(at, before, zone), count)
    back = [hours.get(_wall_clock_key(at, day.span, zone), 0) for at in day.span.columns]
    name = _day_named(day.span, 1, zone)
    return build_columns(
        day.span, zone, day.traffic.by_column or [0] * len(back), back, f"{{}}: {{}} visitors, {{}} {name}"
    )


def _wall_clock_key(at: float, span: TimeRange, zone: str) -> tuple[int, str]:
    moment, start = (datetime.fromtimestamp(one, ZoneInfo(zone)) for one in (at, span.start))
    return (moment.date() - start.date()).days, f"{moment:%H:%M}"


def build_machines_chart(day: Day, platform: Platform) -> list[Column]:
    """Return how many web machines each column needed, before how many there were."""
    workers = platform.tiers[platform.balancing.web_tier].php_workers
    needed = [count_machines_needed(work.pages, workers) if work.pages else 0 for work in day.work]
    there = [work.machines for work in day.work]
    return build_columns(day.span, platform.time_zone, needed, there, "{}: {} needed, {} there")


# The page


def list_changes(day: Day, zone: str) -> list[tuple[str, str, str]]:
    """Return what was changed, or went wrong: the time, what it was about, and how it ended."""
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
    return COMMAND_LABELS.get(change.command, change.command)


def build_context(day: Day, earlier: Earlier, platform: Platform, details: str = "") -> dict[str, Any]:
    """Return all that the page shows, for its templates. `details`: the file with GoAccess' report, if there is one."""
    zone = platform.time_zone
    date, _, sentence = format_summary(day, zone).partition(": ")
    slow = {get_page_title(path, day): ms for path, ms in day.slow.items() if ms >= SLOW_MS}
    visitors = build_visitors_chart(day, earlier, zone)
    return {
        "day": day, "shop": _shop(platform), "date": date, "said": sentence, "numbers": build_key_figures(day, earlier, zone),
        "visitors": visitors, "before": _day_named(day.span, 1, zone), "compares": any(one.back for one in visitors),
        "machines": build_machines_chart(day, platform) if any(work.pages for work in day.work) else [],
        "used": f"{describe_web_usage(day, platform)} {describe_other_usage(day, platform)}".strip(), "wanted": build_product_bars(day),
        "slow": build_bars(slow, format_seconds),
        "known": list_remarks(day, platform), "changes": list_changes(day, zone), "errors": build_bars(day.errors),
        "details": details, "version": __version__,
    }  # fmt: skip


def _shop(platform: Platform) -> str:
    return platform.shop.address.partition("://")[2] if platform.shop else platform.name


def render_html(shown: Mapping[str, Any], template: str = "day.html.j2") -> str:
    """Given what a page shows, return it. It loads nothing from elsewhere, and nothing that visitors sent runs."""
    templates = Environment(
        loader=FileSystemLoader(resources.find_resource("report")), autoescape=True, undefined=StrictUndefined,
        finalize=lambda value: humanize.strip_control_chars(value) if type(value) is str else value,  # not what macros made
        trim_blocks=True, lstrip_blocks=True,
    )  # fmt: skip
    return templates.get_template(template).render(shown)


def render_email(shown: Mapping[str, Any], address: str) -> str:
    """Return the page for mail programs, which show no SVG. `address`: where the whole page is, or ""."""
    return render_html({**shown, "address": address}, "day-mail.html.j2")


def write_day(shown: Mapping[str, Any], folder: Path, name: str = "report", visits: str = "") -> None:
    """Write the page into a folder, with GoAccess' page and its style beside it: Jenkins allows no other."""
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(folder / "day.css", resources.find_resource("report", "day.css").read_text())
    if visits:
        write_atomically(folder / GOACCESS_FILE, visits)
    write_atomically(folder / f"{name}.html", render_html(shown))


def write_summary(said: str, folder: Path) -> None:
    """Write what Jenkins shows on the build's page."""
    write_message(said, folder)
