"""Which old copies may go. A copy goes only because newer ones have taken its place, whatever any clock says."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.schema.platform import BackupConfig

FORECAST_NIGHTS = 14  # how far we look ahead
MAX_CLOCK_SKEW_S = 60.0  # more than two agents' clocks do with NTP: a copy from further ahead was made with a wrong one


@dataclass(frozen=True)
class RetentionPolicy:
    """What stays: the latest copies, and one of each of the last days, weeks and months that have any."""

    latest: int = 7
    daily: int = 14
    weekly: int = 9
    monthly: int = 12


PERIODS: dict[str, Callable[[datetime], object]] = {
    "daily": datetime.date,
    "weekly": lambda at: at.isocalendar()[:2],
    "monthly": lambda at: (at.year, at.month),
}


def retention_policy(place: BackupConfig) -> RetentionPolicy:
    """Given a section of the platform file, return what stays there.

    Earlier versions had a number of copies. Whoever wrote 7 made one every night, and wanted to go back seven days.
    """
    if place.keep is not None:
        return RetentionPolicy(latest=place.keep, daily=place.keep, weekly=0, monthly=0)
    return RetentionPolicy(daily=place.keep_daily, weekly=place.keep_weekly, monthly=place.keep_monthly)


def expired_backups(copies: Sequence[Backup], keep: RetentionPolicy, now: float) -> list[Backup]:
    """Given all whole copies, return those that may go.

    The last one from which a database was started stays in any case: all newer ones may be damaged.
    """
    dated = sorted((copy for copy in copies if copy.at <= now + MAX_CLOCK_SKEW_S), key=lambda one: one.at, reverse=True)
    misdated = [copy for copy in copies if copy not in dated]  # of any age, so they count as the oldest
    staying = [*dated, *misdated][: max(1, keep.latest)]
    staying += sorted((copy for copy in copies if copy.proved_at), key=lambda one: one.proved_at or 0.0)[-1:]
    staying += [copy for copy in dated if copy.proved_at][:1]
    for name, period in PERIODS.items():
        staying += _select_per_period(dated, period, getattr(keep, name))
    return [copy for copy in copies if copy not in staying]


def _select_per_period(dated: Sequence[Backup], period: Callable[[datetime], object], count: int) -> list[Backup]:
    """Given copies, newest first, return the last of each of the newest `count` periods, if possible a proved one."""
    chosen = dict[object, Backup]()
    for copy in dated:
        of = period(datetime.fromtimestamp(copy.at, UTC))
        if of not in chosen or (copy.proved_at and not chosen[of].proved_at):
            chosen[of] = copy
    return list(chosen.values())[:count]


def estimate_growth_bytes(copies: Sequence[Backup], keep: RetentionPolicy, now: float) -> int:
    """Given all whole copies, return how many bytes more they will take at most in two weeks of nightly copies."""
    there, had, most = list(copies), sum(copy.size for copy in copies), 0
    for night in range(1, FORECAST_NIGHTS + 1 if there else 0):
        at = now + night * 86400
        there.append(replace(max(there, key=lambda copy: copy.at), at=at, path=str(at), proved_at=None))
        most = max(most, sum(copy.size for copy in there) - had)  # an old one goes when the new one is whole
        gone = expired_backups(there, keep, at)
        there = [copy for copy in there if copy not in gone]
    return most
