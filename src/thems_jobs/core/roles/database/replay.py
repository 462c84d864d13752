"""Point-in-time recovery: the backup and the segments that lead to a target, and their transactions in order.

`mariadb-binlog` skips a missing file without an error (findings/binlog-replay-skips-a-missing-file.sh), so the chain
is verified here.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from thems_jobs.core.roles.database import archive
from thems_jobs.core.roles.database.archive import Segment
from thems_jobs.core.roles.database.binlog import Transaction, find_unsafe_table
from thems_jobs.core.roles.database.facts import Backup, Position
from thems_jobs.core.times import format_local_iso
from thems_jobs.errors import Refused, ThemsError, UsageError

TRANSACTION_ID = re.compile(r"([0-9a-f]{8}):(\d{1,18})", re.ASCII)
CLOCK_SKEW_S = 2  # between members, with NTP and whole seconds

Content = Sequence[Transaction] | str  # of a segment; a str says why it is unusable
Findings = list[tuple[Segment, Transaction]]  # with one GTID


@dataclass(frozen=True)
class Target:
    """The state just before a second (`at`, Unix time), or else just before the transaction `gtid` of a cluster."""

    at: float = math.inf
    cluster: str = ""  # the first eight digits of its UUID
    gtid: int = 0
    history: str = ""  # with `at`: the UUID of the only cluster that counts

    @property
    def key(self) -> str:
        """The target as a backup's metadata stores it."""
        return f"{self.cluster}:{self.gtid}" if self.cluster else f"{self.at:.0f}"

    def describe(self, zone: str) -> str:
        """Return the target for a sentence: a time, or "just before transaction …"."""
        return f"just before transaction {self.key}" if self.cluster else format_local_iso(self.at, zone)

    def excludes(self, transaction: Transaction) -> bool:
        """Return whether the replay stops before this transaction."""
        return transaction.gtid >= self.gtid if self.cluster else transaction.at >= self.at


@dataclass(frozen=True)
class Route:
    """What a replay reads. It is complete at the target, or else when it has all transactions up to `needed`."""

    backup: Backup
    start: Position
    segments: tuple[Segment, ...]  # ordered by their first transaction
    needed: int


@dataclass
class Broken(Exception):
    """The transactions after the GTID `after` are missing, or the members disagree about them."""

    after: int
    reason: str


def format_transaction_id(uuid: str, gtid: int) -> str:
    """Return the ID that `restore --before` takes. The number alone is ambiguous after a restore."""
    return f"{uuid[:8]}:{gtid}"


def find_start(backups: Iterable[Backup], target: Target) -> tuple[Position, Backup] | None:
    """Return the latest position before the target, and its backup; None if there is none."""
    before = [
        (one, backup)
        for one, backup in archive.list_positions(backups)
        if (one.uuid.startswith(target.cluster) and one.gtid < target.gtid if target.cluster else one.at <= target.at)
        and one.uuid.startswith(target.history)
    ]
    return before[-1] if before else None


def find_route(start: Position, backup: Backup, segments: Sequence[Segment], target: Target) -> Route | None:
    """Return the route from a position to the target, or None if the names of the segments show that there is none."""
    reach = archive.find_reach(start, archive.join_segments(segments))
    if reach.last < target.gtid - (not reach.is_last) if target.cluster else reach.until < target.at:
        return None
    own = [one for one in segments if one.uuid == start.uuid and start.gtid <= one.last <= reach.last]
    needed = min((one.last for one in own if one.until >= target.at), default=start.gtid)
    filled = sorted((one for one in own if one.last > max(one.after, start.gtid)), key=lambda one: one.after)
    return Route(backup, start, tuple(filled), target.gtid - 1 if target.cluster else needed)


def explain_no_route(backups: Sequence[Backup], segments: Sequence[Segment], target: Target, zone: str) -> ThemsError:
    """Return why a target cannot be reached: Refused for a gap, otherwise UsageError. Pass the whole archive."""
    start, stretches = find_start(backups, target), archive.join_segments(segments)
    if start and not (reach := archive.find_reach(start[0], stretches)).is_last:
        first, last = min(one.until for one in segments), stretches[start[0].uuid][-1]
        is_retained = start[0].at > first - 86400  # older backups have no binlogs
        if is_retained and (target.gtid <= last.last if target.cluster else target.at <= last.until):
            missing = f"no segment has transaction {format_transaction_id(start[0].uuid, reach.last + 1)}"
            return build_gap_refusal(missing, reach.until, *start, zone)
    windows = archive.describe_windows(archive.list_windows(backups, segments), zone)
    known = f"The database is recoverable {windows}." if windows else "No backup has binlogs: see thems-jobs status."
    found = f"there is no transaction {target.key} to recover" if target.cluster else f"{target.describe(zone)} is"
    problem = f"{found}." if target.cluster else f"{found} outside the recovery window."
    return UsageError("usage", "--before" if target.cluster else "--to", [problem], f"{known} Nothing was changed.")


def build_gap_refusal(reason: str, reached_at: float, start: Position, backup: Backup, zone: str) -> Refused:
    """Return the refusal for a broken chain. `reached_at` is the last moment that can be reached, in Unix time."""
    moment = format_local_iso(reached_at, zone)
    source = f"--to {moment}" if reached_at > start.at else backup.name  # it may lack the writes of its last seconds
    return Refused(
        "binlog-gap", "the binlog archive", f"{reason}.",
        f"Nothing was changed. The last moment that can be reached is {moment}: thems-jobs restore {source}",
    )  # fmt: skip


def check_content(segment: Segment, transactions: Sequence[Transaction]) -> Content:
    """Return the transactions if they are those that the segment's name promises, otherwise the reason.

    Numbers may be missing in between: a failed schema change uses one up.
    """
    numbers = [segment.after, *(one.gtid for one in transactions)]
    is_right = numbers == sorted(set(numbers)) and numbers[-1] == segment.last
    return transactions if is_right else "it has other transactions than its name says"


def merge_segments(after: int, contents: Iterable[tuple[Segment, Content]]) -> Iterator[Transaction]:
    """Yield each transaction after the GTID `after` once, in order. `contents` is ordered by first transaction.

    All segments are merged: a transaction with `sql_log_bin=0` is in the binlog of every member but the writer.
    A lost writer may have archived transactions that no other member got. The cluster then used their numbers again,
    later, and those transactions count. Raise Broken where no usable segment continues, after yielding all before it.
    """
    reused_at = 0  # segments from before this time have no later transaction of the cluster
    for gtid, found in _group_by_gtid(after, contents):
        source, newest = max(found, key=lambda pair: pair[1].at)  # only the writer logs the time of the COMMIT
        for segment in (segment for segment, one in found if one.xid != newest.xid):
            if segment.until + CLOCK_SKEW_S >= newest.at:
                members = " and ".join(sorted({source.member, segment.member}))
                raise Broken(gtid - 1, f"the binlogs of {members} have different transactions with the number {gtid}")
            reused_at = newest.at
        if source.until + CLOCK_SKEW_S >= reused_at:
            yield newest


def _group_by_gtid(after: int, contents: Iterable[tuple[Segment, Content]]) -> Iterator[tuple[int, Findings]]:
    """Yield each GTID with what the segments have for it, once no later segment can have it. End with Broken."""
    covered, damage = after, ""
    waiting = defaultdict[int, Findings](list)
    for segment, content in contents:
        yield from _release(waiting, min(segment.after, covered))
        if segment.after > covered:
            raise Broken(covered, damage or f"no segment has the transaction after {covered}")
        if isinstance(content, str):
            damage = f"{segment.name} is unusable: {content}"
            continue
        covered = max(covered, segment.last)
        for one in (one for one in content if one.gtid > after):
            waiting[one.gtid].append((segment, one))
    yield from _release(waiting, covered)
    raise Broken(covered, damage or "the archive ends there")


def _release(waiting: dict[int, Findings], last: int) -> list[tuple[int, Findings]]:
    """Remove and return the entries up to the GTID `last`, in order."""
    return [(gtid, waiting.pop(gtid)) for gtid in sorted(waiting) if gtid <= last]


def select_transactions(
    route: Route, target: Target, contents: Iterable[tuple[Segment, Content]], zone: str
) -> Iterator[Transaction]:
    """Yield the transactions to replay. Raise Refused, with the last moment that can be reached, if any is lacking.

    A replay is text that runs with all rights. So it also refuses a table's name that does not fit on one line.
    """
    reached_at = route.start.at
    try:
        for transaction in merge_segments(route.start.gtid, contents):
            if target.excludes(transaction):
                return
            if table := find_unsafe_table(transaction):
                before = f"{route.start.uuid[:8]}:{transaction.gtid}"
                raise Refused(
                    "binlog-unsafe-name", "the binlog archive",
                    f"transaction {before} writes to the table {table!r}, expected a name without a line break.",
                    f"Nothing was changed. To recover all before it: thems-jobs restore --before {before}",
                )  # fmt: skip
            reached_at = max(reached_at, transaction.at)
            yield transaction
    except Broken as broken:
        if broken.after < route.needed:
            whole = (one.until for one in route.segments if one.last <= broken.after)
            raise build_gap_refusal(broken.reason, max([reached_at, *whole]), route.start, route.backup, zone) from None
