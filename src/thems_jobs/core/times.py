"""Reads and writes times the way people do, in the platform's time zone. Moments are unix seconds."""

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
NIGHT = (6, 17)  # `tonight` is over at the first hour, and begins at the second


class TimeParseError(ValueError):
    """A text is not a time: what was found, and what is expected."""

    def __init__(self, found: str, expected: str) -> None:
        super().__init__(f"found {found}, expected {expected}")
        self.found, self.expected = found, expected


def is_zone(name: str) -> bool:
    """True if there is a time zone of this name."""
    try:
        return bool(ZoneInfo(name))
    except (KeyError, ValueError, OSError):  # OSError: `Europe` is a folder of them
        return False


def parse_time(text: str, zone: str, now: float) -> float:
    """Given a time as people say it, return the moment; without a day, the next such time after `now`.

    A day without a time means its end. Raise NoTime if it makes no sense, or can mean different times.
    """
    words = " ".join(text.lower().replace(",", " ").split())
    if seconds := _seconds(words.removeprefix("in ").removeprefix("for ")):
        return math.ceil((now + seconds) / 60) * 60.0
    if DATE_TIME.fullmatch(words):
        return parse_date_time(text, zone, TIME_HINT)
    meant = _interpretations(words, datetime.fromtimestamp(now, ZoneInfo(zone)).replace(tzinfo=None))
    if not meant:
        raise _parse_error(text, TIME_HINT)
    if len(meant) > 1:
        each = " or ".join(f"{local:%Y-%m-%d %H:%M}" for local in sorted(meant))
        raise TimeParseError(f"{text!r}, which can mean different times", each)
    return _moment(meant.pop(), zone)


def _interpretations(words: str, here: datetime) -> set[datetime]:
    """Given words and the local time, return every local time that they can mean: a day, a time, or both."""
    parts = [word for word in words.split() if word not in FILLERS]
    cuts = [(" ".join(parts[:cut]), " ".join(parts[cut:])) for cut in range(len(parts) + 1)]
    pairs = {pair for first, last in cuts for pair in ((first, last), (last, first))} if parts else set()
    moments = {_local(day, clock, here) for day, time in pairs for clock in _clocks(time, day)}
    return {moment for moment in moments if moment}


def _clocks(words: str, day: str) -> list[timedelta]:
    """Given the words for a time, return how long after the day's beginning that can be; [] if they are none."""
    if words in ("midnight", "12am", "12 am"):  # people mean the end of that day, clocks show its beginning
        return [DAY] if day in ("", "today", "tonight") else [timedelta(0), DAY]
    match = CLOCK.fullmatch({"": "24:00" if day else "", "noon": "12:00", "midday": "12:00"}.get(words, words))
    if not match or not (match["minute"] or match["half"]):
        return []
    hour, minute = int(match["hour"]), int(match["minute"] or 0)
    if match["half"]:
        hour = hour % 12 + 12 * (match["half"] == "p") if 1 <= hour <= 12 else 99
    clock = timedelta(hours=hour, minutes=minute)
    return [clock] if minute < 60 and clock <= DAY else []


def _local(day: str, clock: timedelta, here: datetime) -> datetime | None:
    """Given the words for a day, how long after its beginning, and the time now, return that time, or None."""
    today = here.replace(hour=0, minute=0, second=0, microsecond=0)
    then = today + clock
    if day in ("", "today", "tomorrow"):
        return then + DAY * (day == "tomorrow" or (not day and then <= here))
    if day == "tonight":
        over, begins = (timedelta(hours=hour) for hour in NIGHT)
        return None if over <= clock < begins else then + DAY * (clock < over and then <= here)
    first, _, rest = day.partition(" ")
    number = next((n for n, name in enumerate(DAYS) if _is_short_for(first, name)), None)
    if number is not None and not rest:
        then += DAY * ((number - today.weekday()) % 7)
        return then + 7 * DAY * (then <= here)
    date = _date(day if number is None else rest, here)
    return date + clock if date and number in (None, date.weekday()) else None


def _is_short_for(word: str, name: str) -> bool:
    """True if a word is the name of a day or month, or its beginning: thu, thurs., sept."""
    return len(word) >= 3 and name.startswith(word.rstrip("."))


def _date(words: str, here: datetime) -> datetime | None:
    """Given a date, return its beginning; without a year, the nearest one, which may be over. None: it is no date."""
    match = next((found for pattern in DATES if (found := pattern.fullmatch(words))), None)
    if not match:
        return None
    name = match["month"]
    month = int(name) if name.isdigit() else next((n for n, m in enumerate(MONTHS, 1) if _is_short_for(name, m)), 0)
    years = [int(match["year"])] if match["year"] else [here.year + shift for shift in (-1, 0, 1)]
    dates = [date for year in years if (date := _beginning(year, month, int(match["day"])))]
    return min(dates, key=lambda date: abs(date - here), default=None)


def _beginning(year: int, month: int, day: int) -> datetime | None:
    try:
        return datetime(year, month, day)  # noqa: DTZ001 - a local time
    except ValueError:  # there is no such day
        return None


def parse_date_time(text: str, zone: str, expected: str = DATE_TIME_HINT) -> float:
    """Given a date and time, return the moment; `zone` applies if the text has none. Raise NoTime as above."""
    words = " ".join(text.lower().split())
    if not DATE_TIME.fullmatch(words):
        raise _parse_error(text, expected)
    try:
        written = datetime.fromisoformat(words.upper())
    except ValueError:  # there is no such day, or hour
        raise _parse_error(text, expected) from None
    return written.timestamp() if written.tzinfo else _moment(written, zone)


def _moment(local: datetime, zone: str) -> float:
    """Given a local time in a zone, return the moment. Raise NoTime if clocks show that time twice, or never."""
    first, second = (local.replace(tzinfo=ZoneInfo(zone), fold=fold) for fold in (0, 1))
    there, after = first.utcoffset(), second.utcoffset()
    if there == after or there is None or after is None:
        return first.timestamp()
    found = f"{local:%Y-%m-%d %H:%M}, which "
    if there > after:
        later = "an hour later" if there - after == timedelta(hours=1) else "later"
        raise TimeParseError(
            f"{found}comes twice in {zone}, because clocks are put back",
            f"{first.isoformat(timespec='minutes')} or, {later}, {second.isoformat(timespec='minutes')}",
        )
    near = [f"{local + shift:%Y-%m-%d %H:%M}" for shift in (there - after, after - there)]
    raise TimeParseError(f"{found}does not exist in {zone}, because clocks are put forward", " or ".join(near))


def _parse_error(text: str, expected: str) -> TimeParseError:
    return TimeParseError(repr(text) if text.strip() else "nothing", expected)


def _seconds(words: str) -> float | None:
    """Given words such as `6 hours` or `1h 30m`, return seconds, or None for anything else."""
    match = DURATION.fullmatch(words)
    if not match or not any(match.groups()):
        return None
    return timedelta(**{unit: int(number or 0) for unit, number in match.groupdict().items()}).total_seconds()


def parse_duration(text: str) -> float:
    """Given `30m`, `12h` or `2 days`, return seconds. Raise NoTime if it is none of these."""
    seconds = _seconds(" ".join(text.lower().split()))
    if seconds is None:
        raise _parse_error(text, DURATION_HINT)
    return seconds


def is_within(hours: str, at: float, zone: str) -> bool:
    """Given hours such as 02:00-05:00 or 22:00-04:00, return whether a moment is among them; "" has none."""
    if not hours:
        return False
    now, (start, end) = f"{datetime.fromtimestamp(at, ZoneInfo(zone)):%H:%M}", hours.split("-")
    return start <= now < end if start <= end else now >= start or now < end


def is_night(at: float, zone: str) -> bool:
    """True between midnight and six in the morning."""
    return is_within("00:00-06:00", at, zone)


def find_previous_night(at: float, zone: str) -> float:
    """Given a moment, return when the last night begins that is over by then."""
    by_then = datetime.fromtimestamp(at, ZoneInfo(zone)) - timedelta(hours=6)
    return by_then.replace(hour=0, minute=0, second=0, microsecond=0).timestamp()


def format_time(at: float, zone: str) -> str:
    """Given a moment, return it for people: 2026-12-01 23:00 Europe/Warsaw."""
    return f"{datetime.fromtimestamp(at, ZoneInfo(zone)):%Y-%m-%d %H:%M} {zone}"


def format_weekday(at: float, zone: str) -> str:
    """Given a moment, return the name of its weekday."""
    return DAYS[datetime.fromtimestamp(at, ZoneInfo(zone)).weekday()].capitalize()


def format_local_iso(at: float, zone: str) -> str:
    """Given a moment, return it in a form that means the same anywhere: 2026-12-01T23:00+01:00."""
    return datetime.fromtimestamp(at, ZoneInfo(zone)).isoformat(timespec="auto" if at % 60 else "minutes")


def format_duration(seconds: float) -> str:
    """Given seconds, return them in the two largest units, rounded to minutes: 6 h 10 min."""
    minutes = math.ceil(seconds / 60)
    days, hours = minutes // 1440, minutes // 60 % 24
    parts = [f"{days} day{'s' if days > 1 else ''}" if days else "", f"{hours} h" if hours else ""]
    parts.append(f"{minutes % 60} min" if minutes % 60 and not days else "")
    return " ".join(part for part in parts if part)
