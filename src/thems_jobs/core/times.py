"""Parsing and formatting of times and durations in the platform's time zone. Timestamps are Unix time in seconds."""

import math
import re
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

TIME_HINT = "a time such as 23:00, tomorrow 2:00, 6 hours, friday 11pm, 25 Dec 23:00 or 2026-12-25 23:00"
DATE_TIME_HINT = "a day and a time, for example 2026-12-01 18:00, or with its zone 2026-12-01T18:00+01:00"
DURATION_HINT = "minutes, hours or days, for example 30m, 12h or 2 days"
DAYS = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
MONTHS = ("january", "february", "march", "april", "may", "june", "july", "august", "september", "october", "november",
          "december")  # fmt: skip
DURATION = re.compile(
    r"(?:(?P<days>\d{1,5}) ?d(?:ays?)?)? ?(?:(?P<hours>\d{1,5}) ?h(?:(?:ou)?rs?)?)? ?"
    r"(?:(?P<minutes>\d{1,5}) ?m(?:in(?:ute)?s?)?)?", re.ASCII,
)  # fmt: skip
DATE_TIME = re.compile(r"2\d{3}-\d\d-\d\d[ t]\d\d:\d\d(:\d\d(\.\d{1,6})?)?(z|[+-]\d\d:\d\d)?", re.ASCII)
HOURS_OF_A_DAY = re.compile(r"([01]\d|2[0-3]):[0-5]\d-([01]\d|2[0-3]):[0-5]\d", re.ASCII)
CLOCK = re.compile(r"(?P<hour>\d\d?)(?:[:.](?P<minute>\d\d))? ?(?P<half>[ap])?(?(half)\.?m\.?)", re.ASCII)
DATES = tuple(re.compile(text, re.ASCII) for text in (
    r"(?P<year>2\d{3})([-/])(?P<month>\d\d)\2(?P<day>\d\d)",
    r"(?P<day>\d\d?)\. ?(?P<month>\d\d?)(?:\.(?: ?(?P<year>2\d{3}))?)?",
    r"(?P<day>\d\d?)(?:st|nd|rd|th|\.)? (?P<month>[a-z]{3,9})\.?(?: (?P<year>2\d{3}))?",
    r"(?P<month>[a-z]{3,9})\.? (?P<day>\d\d?)(?:st|nd|rd|th)?(?: (?P<year>2\d{3}))?",
))  # fmt: skip
FILLERS = ("at", "by", "of", "on", "the", "this", "until", "till")
DAY = timedelta(days=1)
LAST_TIMESTAMP = 253_370_764_800  # the start of 9999, the last year that datetime supports
NIGHT = (6, 17)  # the hours at which `tonight` ends and begins


class TimeParseError(ValueError):
    """An invalid time or duration, with what was found and what is expected."""

    def __init__(self, found: str, expected: str) -> None:
        super().__init__(f"found {found}, expected {expected}")
        self.found, self.expected = found, expected


def is_zone(name: str) -> bool:
    """Return whether `name` is an IANA time zone."""
    try:
        return bool(ZoneInfo(name))
    except (KeyError, ValueError, OSError):  # OSError: `Europe` is a directory in the time zone database
        return False


def is_timestamp(at: float) -> bool:
    """Return whether a number from an external system is a time that can be formatted. NaN is not."""
    return 0 <= at <= LAST_TIMESTAMP


def parse_time(text: str, zone: str, now: float) -> float:
    """Parse a time or duration in everyday English (see TIME_HINT) into a timestamp.

    A time alone is its next occurrence after `now`; a day alone is its end. Raise TimeParseError if the text is
    invalid or ambiguous.
    """
    words = " ".join(text.lower().replace(",", " ").split())
    if seconds := _seconds(words.removeprefix("in ").removeprefix("for ")):
        return math.ceil((now + seconds) / 60) * 60.0
    if DATE_TIME.fullmatch(words):
        return parse_date_time(text, zone, TIME_HINT)
    candidates = _interpret(words, datetime.fromtimestamp(now, ZoneInfo(zone)).replace(tzinfo=None))
    if not candidates:
        raise _parse_error(text, TIME_HINT)
    if len(candidates) > 1:
        each = " or ".join(f"{local:%Y-%m-%d %H:%M}" for local in sorted(candidates))
        raise TimeParseError(f"{text!r}, which can mean different times", each)
    return _to_timestamp(candidates.pop(), zone)


def _interpret(words: str, now: datetime) -> set[datetime]:
    """Return every local time that the words can mean, as a day, a time of day or both."""
    parts = [word for word in words.split() if word not in FILLERS]
    cuts = [(" ".join(parts[:cut]), " ".join(parts[cut:])) for cut in range(len(parts) + 1)]
    pairs = {pair for first, last in cuts for pair in ((first, last), (last, first))} if parts else set()
    moments = {_resolve_day(day, clock, now) for day, time in pairs for clock in _parse_clock(time, day)}
    return {moment for moment in moments if moment}


def _parse_clock(words: str, day: str) -> list[timedelta]:
    """Return the offsets from midnight that a time of day can mean; [] if the words are not a time."""
    if words in ("midnight", "12am", "12 am"):  # either the start or the end of a named day
        return [DAY] if day in ("", "today", "tonight") else [timedelta(0), DAY]
    match = CLOCK.fullmatch({"": "24:00" if day else "", "noon": "12:00", "midday": "12:00"}.get(words, words))
    if not match or not (match["minute"] or match["half"]):
        return []
    hour, minute = int(match["hour"]), int(match["minute"] or 0)
    if match["half"]:
        hour = hour % 12 + 12 * (match["half"] == "p") if 1 <= hour <= 12 else 99
    clock = timedelta(hours=hour, minutes=minute)
    return [clock] if minute < 60 and clock <= DAY else []


def _resolve_day(day: str, clock: timedelta, now: datetime) -> datetime | None:
    """Return the local time `clock` after the start of the named day; None if there is no such time."""
    today = now.replace(hour=0, minute=0, second=0, microsecond=0)
    then = today + clock
    if day in ("", "today", "tomorrow"):
        return then + DAY * (day == "tomorrow" or (not day and then <= now))
    if day == "tonight":
        over, begins = (timedelta(hours=hour) for hour in NIGHT)
        return None if over <= clock < begins else then + DAY * (clock < over and then <= now)
    first, _, rest = day.partition(" ")
    number = next((n for n, name in enumerate(DAYS) if _is_short_for(first, name)), None)
    if number is not None and not rest:
        then += DAY * ((number - today.weekday()) % 7)
        return then + 7 * DAY * (then <= now)
    date = _parse_date(day if number is None else rest, now)
    return date + clock if date and number in (None, date.weekday()) else None


def _is_short_for(word: str, name: str) -> bool:
    """Return whether `word` is the name of a day or month, or an abbreviation: thu, thurs., sept."""
    return len(word) >= 3 and name.startswith(word.rstrip("."))


def _parse_date(words: str, now: datetime) -> datetime | None:
    """Return the start of a date; None if it is invalid. Without a year, take the nearest, even in the past."""
    match = next((found for pattern in DATES if (found := pattern.fullmatch(words))), None)
    if not match:
        return None
    name = match["month"]
    month = int(name) if name.isdigit() else next((n for n, m in enumerate(MONTHS, 1) if _is_short_for(name, m)), 0)
    years = [int(match["year"])] if match["year"] else [now.year + shift for shift in (-1, 0, 1)]
    dates = [date for year in years if (date := _make_date(year, month, int(match["day"])))]
    return min(dates, key=lambda date: abs(date - now), default=None)


def _make_date(year: int, month: int, day: int) -> datetime | None:
    try:
        return datetime(year, month, day)  # noqa: DTZ001 - a local time
    except ValueError:  # there is no such day
        return None


def parse_date_time(text: str, zone: str, expected: str = DATE_TIME_HINT) -> float:
    """Parse an ISO 8601 date and time; `zone` applies if it has no offset. Raise TimeParseError with `expected`."""
    words = " ".join(text.lower().split())
    if not DATE_TIME.fullmatch(words):
        raise _parse_error(text, expected)
    try:
        written = datetime.fromisoformat(words.upper())
    except ValueError:  # there is no such day, or hour
        raise _parse_error(text, expected) from None
    return written.timestamp() if written.tzinfo else _to_timestamp(written, zone)


def _to_timestamp(local: datetime, zone: str) -> float:
    """Convert a local time. Raise TimeParseError if a daylight saving time change repeats or skips it."""
    first, second = (local.replace(tzinfo=ZoneInfo(zone), fold=fold) for fold in (0, 1))
    before, after = first.utcoffset(), second.utcoffset()
    if before == after or before is None or after is None:
        return first.timestamp()
    found = f"{local:%Y-%m-%d %H:%M}, which "
    if before > after:
        later = "an hour later" if before - after == timedelta(hours=1) else "later"
        raise TimeParseError(
            f"{found}comes twice in {zone}, because clocks are put back",
            f"{first.isoformat(timespec='minutes')} or, {later}, {second.isoformat(timespec='minutes')}",
        )
    near = [f"{local + shift:%Y-%m-%d %H:%M}" for shift in (before - after, after - before)]
    raise TimeParseError(f"{found}does not exist in {zone}, because clocks are put forward", " or ".join(near))


def _parse_error(text: str, expected: str) -> TimeParseError:
    return TimeParseError(repr(text) if text.strip() else "nothing", expected)


def _seconds(words: str) -> float | None:
    """Return the seconds in a duration such as `6 hours` or `1h 30m`; None if it is not a duration."""
    match = DURATION.fullmatch(words)
    if not match or not any(match.groups()):
        return None
    return timedelta(**{unit: int(number or 0) for unit, number in match.groupdict().items()}).total_seconds()


def parse_duration(text: str) -> float:
    """Return the seconds in a duration such as `30m`, `12h` or `2 days`. Raise TimeParseError if it is invalid."""
    seconds = _seconds(" ".join(text.lower().split()))
    if seconds is None:
        raise _parse_error(text, DURATION_HINT)
    return seconds


def is_within(hours: str, at: float, zone: str) -> bool:
    """Return whether `at` is in a daily window such as 02:00-05:00 or 22:00-04:00; False if `hours` is ""."""
    if not hours:
        return False
    now, (start, end) = f"{datetime.fromtimestamp(at, ZoneInfo(zone)):%H:%M}", hours.split("-")
    return start <= now < end if start <= end else now >= start or now < end


def is_night(at: float, zone: str) -> bool:
    """Return whether `at` is between 00:00 and 06:00 local time."""
    return is_within("00:00-06:00", at, zone)


def find_previous_night(at: float, zone: str) -> float:
    """Return the start of the latest night (00:00 to 06:00) that has ended by `at`."""
    by_then = datetime.fromtimestamp(at, ZoneInfo(zone)) - timedelta(hours=6)
    return by_then.replace(hour=0, minute=0, second=0, microsecond=0).timestamp()


def format_time(at: float, zone: str) -> str:
    """Format a timestamp for display: 2026-12-01 23:00 Europe/Warsaw."""
    return f"{datetime.fromtimestamp(at, ZoneInfo(zone)):%Y-%m-%d %H:%M} {zone}"


def format_weekday(at: float, zone: str) -> str:
    """Return the English name of a timestamp's weekday."""
    return DAYS[datetime.fromtimestamp(at, ZoneInfo(zone)).weekday()].capitalize()


def format_local_iso(at: float, zone: str) -> str:
    """Format a timestamp as ISO 8601 with its UTC offset: 2026-12-01T23:00+01:00."""
    return datetime.fromtimestamp(at, ZoneInfo(zone)).isoformat(timespec="auto" if at % 60 else "minutes")


def format_duration(seconds: float) -> str:
    """Format seconds in the two largest units, rounded up to minutes: 6 h 10 min."""
    minutes = math.ceil(seconds / 60)
    days, hours = minutes // 1440, minutes // 60 % 24
    parts = [f"{days} day{'s' if days > 1 else ''}" if days else "", f"{hours} h" if hours else ""]
    parts.append(f"{minutes % 60} min" if minutes % 60 and not days else "")
    return " ".join(part for part in parts if part)
