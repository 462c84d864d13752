"""Which disks of machines will be full soon, by what they gained in the last weeks."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime

from thems_jobs.core import phrases
from thems_jobs.core.times import length

DAY_S = 86400.0
AHEAD_S = 14 * DAY_S  # how far we look ahead, and back
LEAST_S = 0.9 * DAY_S  # what is gained in less time says nothing about weeks
LEAST_SHARE = 0.05  # of a disk: with less left, it counts as full
CLOCK_S = 60.0  # an answer may take some seconds; a store refuses whoever is 15 minutes off


RELEASE_SOON_S = 180 * DAY_S  # to move to the next one takes a house some weeks
# Until when releases of Debian get security updates, by those who look after them longest (wiki.debian.org/LTS).
SUPPORTED_UNTIL = {"bookworm": "2028-06-30", "trixie": "2030-06-30"}


@dataclass(frozen=True)
class Room:
    """How full a disk was at a time (unix seconds)."""

    at: float
    disk: str  # where it is mounted
    used_mib: int
    free_mib: int


def read_room(text: str) -> list[Room]:
    """Given what a machine's `thems-room` says, return it, the present last.

    Lines that make no sense are left out, and so are those of later times: the clock was wrong then.
    """
    lines = [line.split() for line in text.splitlines()]
    whole = [words for words in lines if len(words) == 4 and all(words[n].isdigit() for n in (0, 2, 3))]
    rooms = [Room(float(at), disk, int(used), int(free)) for at, disk, used, free in whole]
    return [room for room in rooms if room.at <= rooms[-1].at]


def told_in_time(text: str, now: float) -> list[str]:
    """Given what a machine's `thems-room` says, return a sentence for all that needs somebody within weeks."""
    rooms = read_room(text)
    release = next(
        (line.removeprefix("release ").strip() for line in text.splitlines() if line.startswith("release ")), ""
    )
    return [sentence for sentence in (clock_off(rooms, now), *filling(rooms), release_ends(release, now)) if sentence]


def release_ends(codename: str, now: float) -> str:
    """Given a release of Debian, return what people must know of its end, "" if that is far or unknown."""
    day = SUPPORTED_UNTIL.get(codename, "")
    if not day or datetime.fromisoformat(f"{day}T00:00Z").timestamp() - now > RELEASE_SOON_S:
        return ""
    return f"Debian's {codename} gets security updates until {day}, and none later. docs/new-debian.md has the way on"


def filling(seen: Iterable[Room]) -> list[str]:
    """Given what was seen of a machine's disks, return a sentence for each that will be full within two weeks."""
    disks = dict[str, list[Room]]()
    for room in sorted(seen, key=lambda room: room.at):
        disks.setdefault(room.disk, []).append(room)
    return [said for rooms in disks.values() if (said := _filling(rooms))]


def _filling(rooms: Sequence[Room]) -> str:
    now = rooms[-1]
    left = f"{now.disk} has {phrases.room(now.free_mib)} left"
    if now.free_mib < LEAST_SHARE * (now.used_mib + now.free_mib):
        return f"{left}: it is nearly full"
    before = next((room for room in rooms if now.at - AHEAD_S <= room.at <= now.at - LEAST_S), now)
    gained_mib = now.used_mib - before.used_mib
    full_s = now.free_mib / gained_mib * (now.at - before.at) if gained_mib > 0 else AHEAD_S
    if full_s >= AHEAD_S:
        return ""
    daily = phrases.room(gained_mib / (now.at - before.at) * DAY_S)
    return f"{left}, and {daily} are added every day: it will be full in {length(full_s)}"


def clock_off(seen: Sequence[Room], now: float) -> str:
    """Given what a machine has just said of its disks, return how wrong its clock is, "" if it is right."""
    off_s = seen[-1].at - now if seen else 0.0
    if abs(off_s) < CLOCK_S:
        return ""
    way = "fast" if off_s > 0 else "slow"
    return f"its clock is {length(abs(off_s))} {way}. See why: timedatectl timesync-status, or chronyc tracking"
