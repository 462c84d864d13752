"""Early warnings from a VM's `thems-room` output: disks filling up, clock skew and Debian's end of life."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import datetime

from thems_jobs.core import humanize
from thems_jobs.core.times import format_duration

DAY_S = 86400.0
FORECAST_S = 14 * DAY_S  # both the forecast horizon and the history used
MIN_HISTORY_S = 0.9 * DAY_S  # growth over a shorter time is no basis for a forecast
MIN_FREE_RATIO = 0.05  # with less free space, a disk counts as full
NEARLY_FULL = "it is nearly full"
MAX_CLOCK_SKEW_S = 60.0  # allows for a slow response; S3 rejects requests at a skew of 15 minutes


DEBIAN_EOL_WARNING_S = 180 * DAY_S  # upgrading to the next release can take an organization weeks
# The end of long-term support for each Debian release (https://wiki.debian.org/LTS).
SUPPORTED_UNTIL = {"bookworm": "2028-06-30", "trixie": "2030-06-30"}


@dataclass(frozen=True)
class DiskSample:
    """The usage of one disk at `at` (Unix time)."""

    at: float
    disk: str  # where it is mounted
    used_mib: int
    free_mib: int


def parse_disk_samples(text: str) -> list[DiskSample]:
    """Parse the output of `thems-room`. The last sample is the current one.

    Skip malformed lines, and samples dated after the current one: the VM's clock was wrong then.
    """
    lines = [line.split() for line in text.splitlines()]
    valid = [words for words in lines if len(words) == 4 and all(words[n].isdigit() for n in (0, 2, 3))]
    samples = [DiskSample(float(at), disk, int(used), int(free)) for at, disk, used, free in valid]
    return [sample for sample in samples if sample.at <= samples[-1].at]


def find_early_warnings(text: str, now: float) -> dict[str, str]:
    """Return {subject: warning} for each problem in the output of `thems-room` that needs action within weeks."""
    samples = parse_disk_samples(text)
    releases = (line.removeprefix("release ").strip() for line in text.splitlines() if line.startswith("release "))
    eol = describe_debian_eol(next(releases, ""), now)
    found = {"clock": describe_clock_skew(samples, now), **describe_filling_disks(samples), "Debian": eol}
    return {subject: warning for subject, warning in found.items() if warning}


def describe_debian_eol(codename: str, now: float) -> str:
    """Return a warning about a Debian release's end of life, or "" if that is far off or unknown."""
    day = SUPPORTED_UNTIL.get(codename, "")
    if not day or datetime.fromisoformat(f"{day}T00:00Z").timestamp() - now > DEBIAN_EOL_WARNING_S:
        return ""
    return f"Security updates for Debian {codename} end on {day}. See docs/how-to/upgrade-debian.md"


def describe_filling_disks(history: Iterable[DiskSample]) -> dict[str, str]:
    """Return {disk: warning} for each of a VM's disks that will be full within two weeks."""
    disks = dict[str, list[DiskSample]]()
    for sample in sorted(history, key=lambda sample: sample.at):
        disks.setdefault(sample.disk, []).append(sample)
    return {disk: warning for disk, samples in disks.items() if (warning := _describe_filling_disk(samples))}


def _describe_filling_disk(samples: Sequence[DiskSample]) -> str:
    now = samples[-1]
    left = f"{now.disk} has {humanize.format_mib(now.free_mib)} left"
    if now.free_mib < MIN_FREE_RATIO * (now.used_mib + now.free_mib):
        return f"{left}: {NEARLY_FULL}"
    before = next((sample for sample in samples if now.at - FORECAST_S <= sample.at <= now.at - MIN_HISTORY_S), now)
    gained_mib = now.used_mib - before.used_mib
    full_s = now.free_mib / gained_mib * (now.at - before.at) if gained_mib > 0 else FORECAST_S
    if full_s >= FORECAST_S:
        return ""
    daily = humanize.format_mib(gained_mib / (now.at - before.at) * DAY_S)
    return f"{left}, and {daily} are added every day: it will be full in {format_duration(full_s)}"


def describe_clock_skew(history: Sequence[DiskSample], now: float) -> str:
    """Return a warning if the latest sample shows that the VM's clock is off, otherwise ""."""
    off_s = history[-1].at - now if history else 0.0
    if abs(off_s) < MAX_CLOCK_SKEW_S:
        return ""
    direction = "fast" if off_s > 0 else "slow"
    return (
        f"its clock is {format_duration(abs(off_s))} {direction}. See timedatectl timesync-status, or chronyc tracking"
    )
