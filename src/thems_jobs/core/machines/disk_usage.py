"""Which disks of machines will be full soon, by what they gained in the last weeks."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime

from thems_jobs.core import humanize
from thems_jobs.core.times import format_duration

DAY_S = 86400.0
FORECAST_S = 14 * DAY_S  # how far we look ahead, and back
MIN_HISTORY_S = 0.9 * DAY_S  # what is gained in less time says nothing about weeks
MIN_FREE_RATIO = 0.05  # of a disk: with less left, it counts as full
MAX_CLOCK_SKEW_S = 60.0  # an answer may take some seconds; a store refuses whoever is 15 minutes off


DEBIAN_EOL_WARNING_S = 180 * DAY_S  # to move to the next one takes a house some weeks
# Until when releases of Debian get security updates, by those who look after them longest (wiki.debian.org/LTS).
SUPPORTED_UNTIL = {"bookworm": "2028-06-30", "trixie": "2030-06-30"}


@dataclass(frozen=True)
class DiskSample:
    """How full a disk was at a time (unix seconds)."""

    at: float
    disk: str  # where it is mounted
    used_mib: int
    free_mib: int


def parse_disk_samples(text: str) -> list[DiskSample]:
    """Given what a machine's `thems-room` says, return it, the present last.

    Lines that make no sense are left out, and so are those of later times: the clock was wrong then.
    """
    lines = [line.split() for line in text.splitlines()]
    whole = [words for words in lines if len(words) == 4 and all(words[n].isdigit() for n in (0, 2, 3))]
    rooms = [DiskSample(float(at), disk, int(used), int(free)) for at, disk, used, free in whole]
    return [room for room in rooms if room.at <= rooms[-1].at]


def list_early_warnings(text: str, now: float) -> list[str]:
    """Given what a machine's `thems-room` says, return a sentence for all that needs somebody within weeks."""
    rooms = parse_disk_samples(text)
    release = next(
        (line.removeprefix("release ").strip() for line in text.splitlines() if line.startswith("release ")), ""
    )
    return [
        sentence
        for sentence in (
            describe_clock_skew(rooms, now),
            *describe_filling_disks(rooms),
            describe_debian_eol(release, now),
        )
        if sentence
    ]


def describe_debian_eol(codename: str, now: float) -> str:
    """Given a release of Debian, return what people must know of its end, "" if that is far or unknown."""
    day = SUPPORTED_UNTIL.get(codename, "")
    if not day or datetime.fromisoformat(f"{day}T00:00Z").timestamp() - now > DEBIAN_EOL_WARNING_S:
        return ""
    return f"Debian's {codename} gets security updates until {day}, and none later. docs/new-debian.md has the way on"


def describe_filling_disks(seen: Iterable[DiskSample]) -> list[str]:
    """Given what was seen of a machine's disks, return a sentence for each that will be full within two weeks."""
    disks = dict[str, list[DiskSample]]()
    for room in sorted(seen, key=lambda room: room.at):
        disks.setdefault(room.disk, []).append(room)
    return [said for rooms in disks.values() if (said := _describe_filling_disk(rooms))]


def _describe_filling_disk(rooms: Sequence[DiskSample]) -> str:
    now = rooms[-1]
    left = f"{now.disk} has {humanize.format_mib(now.free_mib)} left"
    if now.free_mib < MIN_FREE_RATIO * (now.used_mib + now.free_mib):
        return f"{left}: it is nearly full"
    before = next((room for room in rooms if now.at - FORECAST_S <= room.at <= now.at - MIN_HISTORY_S), now)
    gained_mib = now.used_mib - before.used_mib
    full_s = now.free_mib / gained_mib * (now.at - before.at) if gained_mib > 0 else FORECAST_S
    if full_s >= FORECAST_S:
        return ""
    daily = humanize.format_mib(gained_mib / (now.at - before.at) * DAY_S)
    return f"{left}, and {daily} are added every day: it will be full in {format_duration(full_s)}"


def describe_clock_skew(seen: Sequence[DiskSample], now: float) -> str:
    """Given what a machine has just said of its disks, return how wrong its clock is, "" if it is right."""
    off_s = seen[-1].at - now if seen else 0.0
    if abs(off_s) < MAX_CLOCK_SKEW_S:
        return ""
    way = "fast" if off_s > 0 else "slow"
    return (
        f"its clock is {format_duration(abs(off_s))} {way}. See why: timedatectl timesync-status, or chronyc tracking"
    )
