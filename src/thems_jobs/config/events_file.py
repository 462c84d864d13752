"""Loading of the event calendar."""

import re
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from thems_jobs.config.yaml_loader import format_key_path, parse_as, read_document
from thems_jobs.core.runs.events import Event
from thems_jobs.core.schema.local_file import STRICT
from thems_jobs.core.schema.platform import ConfigError
from thems_jobs.core.times import TimeParseError, parse_date_time, parse_duration

EVENT_NAME = re.compile(r"^[A-Za-z0-9][A-Za-z0-9._-]{0,39}$")
NAME_HINT = "at most 40 letters, digits, dots, dashes and underscores, without spaces"


@dataclass(frozen=True)
class Entry:
    """One event as written in the calendar."""

    name: str
    """Unique name: up to 40 letters, digits, dots, dashes and underscores."""
    start: str
    """Start, such as `2026-12-01 18:00` (in the platform's `time_zone`) or `2026-12-01T18:00+01:00`."""
    end: str
    """End, in the same format."""
    tiers: dict[str, int] = field(default_factory=dict)
    """Number of VMs during the event, by tier, such as `{web: 8}`. Required without `shoppers`."""
    shoppers: int | None = None
    """Number of shoppers at the same time. The VMs follow from the last load test; `tiers` is then their minimum."""
    lead: str = "1h"
    """How long before the start to scale out, such as `30m`, `12h` or `2 days`."""
    __pydantic_config__ = STRICT


def read_events(path: Path, zone: str) -> tuple[Event, ...]:
    """Return the calendar's events, earliest first. Raise UsageError with all validation errors.

    `zone` applies to times without a UTC offset.
    """
    read_day = partial(parse_date_time, zone=zone)
    document = read_document(path, "calendar")
    entries = parse_as(document, list[Entry])
    events, sentences, names = list[Event](), list[str](), set[str]()

    def report(index: int, key: str, found: str, expected: str) -> None:
        place = (index, key)
        sentences.append(document.format_error(ConfigError(format_key_path(place), found, expected), place))

    for index, entry in enumerate(entries):
        if not EVENT_NAME.fullmatch(entry.name):
            report(index, "name", repr(entry.name), NAME_HINT)
        if entry.name in names:
            report(index, "name", repr(entry.name), "a name that no other event has")
        names.add(entry.name)
        if not entry.tiers and entry.shoppers is None:
            report(index, "tiers", "no tier", "at least one, for example {web: 6}, or else shoppers")
        if entry.shoppers is not None and not 0 < entry.shoppers < 10**9:
            report(index, "shoppers", str(entry.shoppers), "a whole number above 0, for example 5000")
        values = {}
        for key, read in (("start", read_day), ("end", read_day), ("lead", parse_duration)):
            try:
                values[key] = read(getattr(entry, key))
            except TimeParseError as error:
                report(index, key, error.found, error.expected)
        if "start" in values and "end" in values and values["end"] <= values["start"]:
            report(index, "end", repr(entry.end), f"a time after the start, {entry.start}")
        if len(values) == 3:
            start, end, lead = values.values()
            events.append(Event(entry.name, start, end, entry.tiers, lead, entry.shoppers or 0))
    if sentences:
        raise document.build_error(sentences)
    return tuple(sorted(events, key=lambda event: event.starts_at))
