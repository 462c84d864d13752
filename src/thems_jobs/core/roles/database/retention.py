"""Backup retention. A backup is deleted only when newer ones replace it, never because of its age alone."""

import re
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import accumulate

from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.schema.database import BackupConfig

FORECAST_NIGHTS = 14  # horizon of the storage forecast
SHRUNK_S = 30 * 86400.0  # how long a backup is retained if all newer ones are less than half its size
MAX_CLOCK_SKEW_S = 60.0  # generous with NTP; a backup dated further ahead was made with a wrong clock


@dataclass(frozen=True)
class RetentionPolicy:
    """How many backups to retain: the latest ones, and one for each recent day, week and month that has any."""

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
    """Return the retention policy that `database.cluster.backup` sets."""
    return RetentionPolicy(daily=place.keep_daily, weekly=place.keep_weekly, monthly=place.keep_monthly)


def expired_backups(backups: Sequence[Backup], policy: RetentionPolicy, now: float) -> list[Backup]:
    """Return the backups that the retention policy allows to be deleted. `now` is Unix time in seconds.

    Pass only complete backups. The latest one that passed a restore test is always retained: newer ones may be corrupt.
    So is, for SHRUNK_S, the last one before its source lost most of its data.
    """
    dated = sorted(
        (backup for backup in backups if backup.at <= now + MAX_CLOCK_SKEW_S), key=lambda one: one.at, reverse=True
    )
    misdated = [backup for backup in backups if backup not in dated]  # of any age, so they count as the oldest
    staying = [*dated, *misdated][: max(1, policy.latest)]
    staying += sorted((backup for backup in backups if backup.proved_at), key=lambda one: one.proved_at or 0.0)[-1:]
    staying += [backup for backup in dated if backup.proved_at][:1]
    staying += [backup for backup in _list_before_shrinking(dated) if now - backup.at <= SHRUNK_S]
    for name, period in PERIODS.items():
        staying += _select_per_period(dated, period, getattr(policy, name))
    return [backup for backup in backups if backup not in staying]


def list_superseded(
    gone: Iterable[str], kept: Iterable[str], prefix: str, policy: RetentionPolicy, now: float
) -> set[str]:
    """Return the files of `gone` that retention may have deleted: the backups in `kept` satisfy it without them.

    It goes by file names alone. Only backups count whose name starts with `prefix`, and that began before `now`.
    """
    pattern = re.compile(rf"{re.escape(prefix)}\d+-(\d{{8}}T\d{{6}}Z)\.(json|tar\.gz|tar\.gz\.age)")

    def parse_times(names: Iterable[str]) -> dict[str, datetime]:
        times = dict[str, datetime]()
        for found in filter(None, map(pattern.fullmatch, names)):
            with suppress(ValueError):
                times[found[0]] = datetime.fromisoformat(found[1])
        return {name: at for name, at in times.items() if at.timestamp() <= now + MAX_CLOCK_SKEW_S}

    times = {at for name, at in parse_times(kept).items() if not name.endswith(".json")}

    def is_superseded(at: datetime) -> bool:
        newer = [one for one in times if one > at]
        return len(newer) >= max(1, policy.latest) and all(
            period(at) in map(period, times) or len({*map(period, newer)}) >= getattr(policy, name)
            for name, period in PERIODS.items()
        )

    return {name for name, at in parse_times(gone).items() if is_superseded(at)}


def _list_before_shrinking(dated: Sequence[Backup]) -> list[Backup]:
    """Return the backups that are more than twice as large as every newer one. Input: newest first."""
    largest = accumulate((backup.size for backup in dated), max)
    return [backup for backup, newer in zip(dated[1:], largest, strict=False) if backup.size > 2 * newer]


def find_binlog_horizon(backups: Sequence[Backup], policy: RetentionPolicy, now: float) -> float | None:
    """Return the Unix time from which binlogs are retained: the start of the oldest daily backup. None: retain all."""
    dated = sorted((one for one in backups if one.at <= now + MAX_CLOCK_SKEW_S), key=lambda one: one.at, reverse=True)
    daily = _select_per_period(dated, PERIODS["daily"], max(1, policy.daily))
    return daily[-1].at - daily[-1].seconds - 3600 if daily else None


def _select_per_period(dated: Sequence[Backup], period: Callable[[datetime], object], count: int) -> list[Backup]:
    """Return the last backup of each of the latest `count` periods, preferring verified ones. Input: newest first."""
    chosen = dict[object, Backup]()
    for backup in dated:
        of = period(datetime.fromtimestamp(backup.at, UTC))
        if backup.recovery:  # its data is from another time
            continue
        if of not in chosen or (backup.proved_at and not chosen[of].proved_at):
            chosen[of] = backup
    return list(chosen.values())[:count]


def estimate_growth_bytes(backups: Sequence[Backup], policy: RetentionPolicy, now: float) -> int:
    """Return the peak additional storage, in bytes, that two more weeks of nightly backups will need."""
    there, had, most = list(backups), sum(backup.size for backup in backups), 0
    for night in range(1, FORECAST_NIGHTS + 1 if there else 0):
        at = now + night * 86400
        there.append(replace(max(there, key=lambda backup: backup.at), at=at, path=str(at), proved_at=None))
        most = max(most, sum(backup.size for backup in there) - had)  # pruning follows the new backup
        gone = expired_backups(there, policy, at)
        there = [backup for backup in there if backup not in gone]
    return most
