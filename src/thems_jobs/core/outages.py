"""Outages for the daily report, from the failures of the synthetic check and the 5xx share of the access log."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from thems_jobs.core.logs import Line

# A minute belongs to an outage if at least this many requests, and this share, failed. Static files do not count.
MIN_FAILED_PAGES, MIN_FAILED_SHARE = 5, 0.05  # as for the alert "High 5xx share"
MAX_GAP_S = 90.0  # failures that are closer belong to one outage; a check of a hung shop ends only at its timeout
EFFECTS = ("browse", "buy", "errors")  # worst first: cannot browse, cannot buy, many 5xx responses


@dataclass(frozen=True)
class Outage:
    """A time in which the shop failed its customers. `effect` is the worst of EFFECTS that occurred in it."""

    start: float  # Unix time, in whole minutes
    end: float
    effect: str
    reason: str = ""  # what the synthetic check saw when that effect began

    @property
    def minutes(self) -> int:
        """The length, at least 1."""
        return round((self.end - self.start) / 60)


def find_outages(failed_checks: Iterable[Line], failed_pages: Iterable[Line]) -> tuple[Outage, ...]:
    """Return the outages, oldest first, rounded to minutes.

    Each line is one minute with the timestamps of its `first` and `last` failure. A check's line also has `what`
    customers could not do: "browse" or "buy", and may have `why`.
    """
    failures = [(*_parse_range(line), (line["what"], line.get("why", ""))) for line in failed_checks]
    failures += [(*_parse_range(line), ("errors", "")) for line in failed_pages]
    merged = list[tuple[float, float, tuple[str, str]]]()
    for first, last, seen in sorted(failures):
        if merged and first - merged[-1][1] <= MAX_GAP_S:
            start, end, worst = merged[-1]
            merged[-1] = start, max(end, last), min(worst, seen, key=lambda one: EFFECTS.index(one[0]))
        else:
            merged.append((first, last, seen))
    return tuple(_round_to_minutes(first, last, *seen) for first, last, seen in merged)


def _parse_range(line: Line) -> tuple[float, float]:
    return datetime.fromisoformat(line["first"]).timestamp(), datetime.fromisoformat(line["last"]).timestamp()


def _round_to_minutes(first: float, last: float, effect: str, reason: str) -> Outage:
    """Start in the minute of the first failure, and round the length, so that start, end and length agree."""
    start = first // 60 * 60
    return Outage(start, start + 60 * max(1, round((last - first) / 60)), effect, reason)
