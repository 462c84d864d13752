"""The alert for an unusually long time without orders."""

from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from thems_jobs.core.monitoring.order_gap import order_gap_warning

ZONE = "Europe/Warsaw"
HOUR, DAY = 3600, 86400


def at(text: str) -> float:
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(ZONE)).timestamp()


def ordered(until: float, each_hour: float = 5, weeks: int = 8) -> dict[int, int]:
    """Return orders per hour for a shop that sells from 08:00 to midnight, twice as much on Sundays."""
    found, end = {}, int(until // HOUR) * HOUR
    for hour in range(end - weeks * 7 * DAY, end, HOUR):
        local = datetime.fromtimestamp(hour, ZoneInfo(ZONE))
        if local.hour >= 8:
            found[hour] = int(each_hour * (2 if local.weekday() == 6 else 1))
    return found


@pytest.mark.parametrize(
    ("last", "now", "strange"),
    [
        ("2026-11-10T15:00", "2026-11-10T16:00", False),  # five orders were expected
        ("2026-11-10T15:00", "2026-11-10T17:00", True),
        ("2026-11-08T15:00", "2026-11-08T16:00", True),  # on a Sunday, an hour is long
        ("2026-11-10T23:59", "2026-11-11T08:30", False),  # at night, eight hours are normal
        ("2026-11-10T23:59", "2026-11-11T10:00", True),
        ("2026-10-24T23:59", "2026-10-25T08:30", False),  # also in the night when daylight saving time ends
    ],
)
def test_it_depends_on_hour_and_weekday(last: str, now: str, strange: bool) -> None:
    warning = order_gap_warning(ordered(at(last)), at(last), at(now), ZONE)
    assert bool(warning) is strange
    assert not strange or "would be usual by now" in warning


def test_an_event_last_week_causes_no_alert_on_an_ordinary_day() -> None:
    last = at("2026-11-10T15:00")
    hours = ordered(last) | {int(last) - 7 * DAY + n * HOUR: 500 for n in range(-3, 4)}
    assert not order_gap_warning(hours, last, last + HOUR, ZONE)


def test_holidays_are_quiet() -> None:
    last = at("2026-12-25T15:00")
    hours = {hour: (1 if hour > last - 2 * DAY and hour % (8 * HOUR) == 0 else count) for hour, count in
             ordered(last).items() if hour < last - 2 * DAY or hour % (8 * HOUR) == 0}  # fmt: skip
    assert not order_gap_warning(hours, last, last + 4 * HOUR, ZONE)


def test_a_small_or_new_shop_causes_no_alert() -> None:
    last = at("2026-11-10T15:00")
    assert not order_gap_warning({}, 0, last, ZONE)
    daily = {int(last) - n * DAY: 1 for n in range(50)}
    assert not order_gap_warning(daily, last, last + 5 * DAY, ZONE)
    assert order_gap_warning(daily, last, last + 12 * DAY, ZONE)
