"""The binlog archive: its segments, the recovery windows that they give the backups, and its retention.

Every member archives all transactions, so segments overlap. A segment's name says which transactions it has. The
windows therefore follow from a listing alone; `replay` verifies the content.
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from thems_jobs.core import humanize
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Backup, Position
from thems_jobs.core.roles.database.members import get_cluster_config
from thems_jobs.core.roles.store import get_store_cluster
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_local_iso

NAME = re.compile(r"(\d{8}T\d{6}Z)_([0-9a-f-]{36})_(\d+)_(\d+)_([\w.-]+?)\.binlog\.gz(?:\.age)?", re.ASCII)
MARGIN_S = 600.0  # by which a member's clock, or its replication, may be behind
UPLOAD_LAG_S, COLLECT_LAG_S = 180.0, 1200.0  # the most that is normal: an idle member writes a segment every minute


@dataclass(frozen=True, slots=True)
class Segment:
    """A file `UNTIL_UUID_AFTER_LAST_MEMBER.binlog.gz`: the cluster's transactions after the GTID `after`, up to `last`.

    Whatever was committed before `until` (Unix time) has a GTID up to `last`. An empty segment only advances that time.
    """

    until: float
    uuid: str
    after: int
    last: int
    member: str
    name: str


@dataclass(frozen=True)
class Stretch:
    """Transactions of one cluster without a gap. The fields mean the same as those of a Segment."""

    after: int
    last: int
    until: float
    is_last: bool = True  # False: a gap follows


@dataclass(frozen=True)
class Window:
    """A period, in Unix time, to any second of which the database can be restored."""

    start: float
    end: float
    has_gap: bool = False  # a gap in the archive ends it


@dataclass(frozen=True)
class ArchiveStatus:
    """The recovery point, as `status` and Zabbix report it."""

    windows: tuple[Window, ...] = ()  # oldest first, including segments that only the members have
    archived_until: float = 0.0  # the end of the last window if all members were lost
    problems: Mapping[str, str | Unknown] = field(default_factory=dict)  # by member: why it does not archive


@dataclass(frozen=True)
class ArchiveFacts:
    """The archive's status; Unknown if it cannot be read; None if there is none, or it was not requested."""

    status: ArchiveStatus | Unknown | None = None


def parse_segment(name: str) -> Segment | None:
    """Return the segment with this file name, or None if it is another file."""
    try:
        found = NAME.fullmatch(name)
        until = datetime.fromisoformat(found[1]).timestamp() if found else 0.0
    except ValueError:
        return None
    return Segment(until, found[2], int(found[3]), int(found[4]), found[5], name) if found else None


def format_folder(at: float) -> str:
    """Return the directory, below the archive's prefix, of the segments of this hour: 20261201/18/."""
    return f"{datetime.fromtimestamp(at, UTC):%Y%m%d/%H}/"


def is_uploaded_by_members(platform: Platform) -> bool:
    """Return whether the members upload their segments. Otherwise the control node collects them."""
    cluster = get_cluster_config(platform)
    backup = cluster.backup if cluster else None
    return bool(backup and backup.bucket and (backup.binlog_user or get_store_cluster(platform)))


def list_positions(backups: Iterable[Backup]) -> list[tuple[Position, Backup]]:
    """Return every position from which a replay can start, with its backup, oldest first."""
    return sorted(((one, backup) for backup in backups for one in backup.positions), key=lambda pair: pair[0].at)


def compute_listing_start(position: Position, backup: Backup) -> float:
    """Return the Unix time before which no segment has a transaction after this position."""
    return position.at - backup.seconds - MARGIN_S


def join_segments(segments: Iterable[Segment]) -> dict[str, list[Stretch]]:
    """Return the stretches that the segments cover, in order, by cluster UUID."""
    found = defaultdict[str, list[Stretch]](list)
    for one in sorted(segments, key=lambda segment: segment.after):
        own = found[one.uuid]
        if own and one.after <= own[-1].last:
            own[-1] = Stretch(own[-1].after, max(own[-1].last, one.last), max(own[-1].until, one.until))
        else:
            own[-1:] = [replace(before, is_last=False) for before in own[-1:]]
            own.append(Stretch(one.after, one.last, one.until))
    return found


def find_reach(position: Position, stretches: Mapping[str, Sequence[Stretch]]) -> Stretch:
    """Return how far a replay from this position gets."""
    later = [one for one in stretches.get(position.uuid, ()) if one.last >= position.gtid]
    if later and later[0].after <= position.gtid:
        return replace(later[0], after=position.gtid, until=max(later[0].until, position.at))
    return Stretch(position.gtid, position.gtid, position.at, is_last=not later)


def list_windows(backups: Iterable[Backup], segments: Iterable[Segment]) -> list[Window]:
    """Return the recovery windows, oldest first. A backup without segments is left out, unless it is the latest."""
    stretches, windows = join_segments(segments), list[Window]()
    for position, _ in list_positions(backups):
        reach, start = find_reach(position, stretches), position.at
        if windows and (windows[-1].end >= start or windows[-1].start == windows[-1].end):
            before = windows.pop()
            start = before.start if before.end >= start else start
        windows.append(Window(start, reach.until, not reach.is_last))
    return windows


def find_checked_backup(backups: Sequence[Backup]) -> Backup | None:
    """Return the latest backup up to which `backup` has checked the archive, so that `status` need not list it all."""
    return next((backup for backup in backups if backup.recoverable_from and backup.positions), None)


def build_status(
    backups: Sequence[Backup],
    archived: Sequence[Segment],
    spooled: Sequence[Segment],
    problems: Mapping[str, str | Unknown],
) -> ArchiveStatus:
    """Return the recovery point. `backups` are newest first; the segments are those since `find_checked_backup`."""
    windows, safe = list_windows(backups, [*archived, *spooled]), list_windows(backups, archived)
    if (checked := find_checked_backup(backups)) and (since := checked.recoverable_from):
        start = min(one.at for one, _ in list_positions(backups) if one.at >= min(since, checked.positions[0].at))
        later = [window for window in windows if window.end >= checked.positions[0].at]
        windows = [*(replace(first, start=min(start, first.start)) for first in later[:1]), *later[1:]]
    return ArchiveStatus(tuple(windows), safe[-1].end if safe else 0.0, problems)


def is_retrying(problem: str | Unknown, spool: Sequence[Segment], now: float) -> bool:
    """Return whether a member's problem is only a failed upload within the normal lag, as during a store's failover."""
    is_upload = isinstance(problem, str) and "cannot be uploaded" in problem
    return is_upload and bool(spool) and now - min(one.until for one in spool) <= UPLOAD_LAG_S


def describe_windows(windows: Sequence[Window], zone: str, now: float | None = None) -> str:
    """Return "from … to …" for each window. With `now`, an end in the last hour is given as "4 s ago"."""
    periods = [[format_local_iso(at, zone) for at in (window.start, window.end)] for window in windows]
    if now is not None and windows and now - windows[-1].end < 3600:
        periods[-1][1] = f"{humanize.format_seconds(max(0, round(now - windows[-1].end)))} ago".replace(".0 s", " s")
    return ", and ".join(f"from {start} to {end}" for start, end in periods)


def find_problems(platform: Platform, status: ArchiveStatus, now: float) -> dict[str, tuple[str, str]]:
    """Return {subject: (fact, action)} for a missing backup, a gap, lag, and members that do not archive."""
    found, zone = dict[str, tuple[str, str]](), platform.time_zone
    for name, problem in status.problems.items():
        action = f"Read its log: thems-jobs logs --machine {name} --errors"
        if isinstance(problem, Unknown):
            found[name] = (f"the binlog archiver on {name} could not be checked: {problem.reason}", action)
            continue
        if "restarts" in problem or "installed" in problem:
            action = f"Run thems-jobs provision {'--replace ' + name if 'restarts' in problem else ''}".strip()
        found[name] = (f"{name} archives no transactions: {problem}", action)
    is_uploaded = is_uploaded_by_members(platform)
    if not status.windows:
        return found | {"start": ("no backup can start a point-in-time recovery", "Run thems-jobs backup")}
    last = status.windows[-1]
    if now - last.end > UPLOAD_LAG_S and last.has_gap:
        fact = f"the binlog archive has a gap after {format_local_iso(last.end, zone)}"
        found["gap"] = (fact, "Run thems-jobs backup: recovery starts again from there")
    elif now - last.end > UPLOAD_LAG_S:
        fact = f"no transaction since {format_local_iso(last.end, zone)} can be recovered"
        found["lag"] = (fact, "If the cluster is new and has no backup yet, run thems-jobs backup")
    elif now - status.archived_until > (UPLOAD_LAG_S if is_uploaded else COLLECT_LAG_S):
        fact = f"the binlogs since {format_local_iso(status.archived_until, zone)} are only on the database nodes"
        found["lag"] = (fact, "Check the object storage" if is_uploaded else "Run thems-jobs binlog collect")
    return found
