"""Detection of unusually long gaps between orders, allowing for the hour, the weekday and the season."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from datetime import datetime
from zoneinfo import ZoneInfo

from thems_jobs.core.times import format_duration, format_time

HOUR_S, WEEK_S, DAY_S = 3600, 7 * 86400, 86400
WEEKS = 8  # length of the baseline
MIN_EXPECTED_ORDERS = 7.0  # with this many expected, zero orders has a probability of about 0.1 % (Poisson)


def order_gap_warning(by_hour: Mapping[int, int], last: float, now: float, zone: str) -> str:
    """Return a warning if there has been no order for much longer than usual, otherwise "".

    `by_hour` maps the start of each hour of recent weeks to its order count. `last` is the time of the latest order.
    All times are Unix time in seconds.
    """
    if not by_hour or last <= 0:
        return ""
    usual = _baseline_orders(by_hour, last, zone)
    # Holidays are quiet: scale the baseline down if the day before the last order was quiet too.
    seen = sum(count for hour, count in by_hour.items() if last - DAY_S <= hour < last)
    season = min(1.0, (seen + 1) / (_expected(usual, last - DAY_S, last, zone) + 1))
    expected = season * _expected(usual, last, now, zone)
    if expected < MIN_EXPECTED_ORDERS:
        return ""
    return (
        f"no orders for {format_duration(now - last)}, since {format_time(last, zone)}. About {expected:.0f} orders "
        "would be usual by now."
    )


def _baseline_orders(by_hour: Mapping[int, int], last: float, zone: str) -> dict[tuple[int, int], float]:
    """Return mean orders by (weekday, hour). With over two weeks of data, drop the best week as a likely event."""
    weeks = min(WEEKS, int((last - min(by_hour)) // WEEK_S) + 1)
    counts = defaultdict[tuple[int, int], list[int]](list)
    for hour, count in by_hour.items():
        counts[_weekday_and_hour(hour, zone)].append(count)
    return {
        place: (sum(found) - (max(found) if weeks > 2 else 0)) / (weeks - 1 if weeks > 2 else weeks)
        for place, found in counts.items()
    }


def _expected(usual: Mapping[tuple[int, int], float], start: float, end: float, zone: str) -> float:
    return sum(usual.get(_weekday_and_hour(hour, zone), 0.0) * share for hour, share in _hours(start, end))


def _hours(start: float, end: float) -> Iterator[tuple[int, float]]:
    """Yield (start of hour, fraction of that hour between `start` and `end`)."""
    for hour in range(int(start // HOUR_S) * HOUR_S, int(end) + 1, HOUR_S):
        yield hour, max(0.0, min(end, hour + HOUR_S) - max(start, hour)) / HOUR_S


def _weekday_and_hour(hour: int, zone: str) -> tuple[int, int]:
    """Return (weekday, hour) in the time zone `zone`."""
    local = datetime.fromtimestamp(hour, ZoneInfo(zone))
    return local.weekday(), local.hour
