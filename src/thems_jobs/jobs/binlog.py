"""The `binlog` commands: list the large changes of a period, and collect segments from the members."""

from collections.abc import Iterator, Sequence

from thems_jobs.clients.backups import Backups
from thems_jobs.core.job import RefreshScope
from thems_jobs.core.roles.database import archive, replay
from thems_jobs.core.roles.database.archive import Segment
from thems_jobs.core.roles.database.binlog import Transaction
from thems_jobs.core.roles.database.large_changes import LargeChange, find_large_changes
from thems_jobs.core.schema.platform import Platform
from thems_jobs.ops import binlog_archive
from thems_jobs.ops.binlog_archive import Progress
from thems_jobs.ops.clients import Clients
from thems_jobs.ops.inventory.observe import observe


def collect(platform: Platform, clients: Clients) -> tuple[int, list[str]]:
    """Archive the segments that only the members hold. Return their number, and a sentence for each failure."""
    members = binlog_archive.list_members(platform, observe(platform, clients, None, RefreshScope(), roles=()))
    return binlog_archive.collect(clients, members) if members else (0, ["No database node can be reached."])


def list_changes(
    platform: Platform, clients: Clients, period: tuple[float, float], min_rows: int, progress: Progress
) -> tuple[list[tuple[str, LargeChange]], list[str]]:
    """Return the large changes of a period (Unix time), oldest first, each with its transaction ID; and warnings.

    Raise ThemsError if the archive cannot be read.
    """
    backups, (since, until) = binlog_archive.get_backups(clients), period
    if backups is None or backups.binlogs is None:
        return [], ["Simulated VMs have no binlog."]
    warnings, found = collect(platform, clients)[1], list[tuple[str, LargeChange]]()
    segments = [one for one in backups.binlogs.list_segments(since) if since <= one.until <= until + archive.MARGIN_S]
    for uuid, stretches in archive.join_segments(segments).items():
        for stretch in stretches:
            own = [
                one for one in segments if one.uuid == uuid and stretch.after <= one.after < one.last <= stretch.last
            ]
            within = (one for one in _read(backups, own, warnings, progress) if since <= one.at <= until)
            changes = find_large_changes(within, min_rows)
            found += [(replay.format_transaction_id(uuid, change.gtid), change) for change in changes]
            if not stretch.is_last:
                warnings.append(f"The archive has a gap after {replay.format_transaction_id(uuid, stretch.last)}.")
    if not segments:
        warnings.append("The archive has no binlog of this period: see thems-jobs status.")
    return sorted(found, key=lambda pair: pair[1].at), warnings


def _read(
    backups: Backups, segments: Sequence[Segment], warnings: list[str], progress: Progress
) -> Iterator[Transaction]:
    """Yield the transactions of segments that have no gap. If one is unusable, add a warning and stop."""
    ordered = sorted(segments, key=lambda one: one.after)
    if ordered and backups.binlogs:
        try:
            yield from replay.merge_segments(ordered[0].after, backups.binlogs.read_all(ordered, progress))
        except replay.Broken as broken:
            if broken.after < max(one.last for one in ordered):
                warnings.append(f"The list is incomplete: {broken.reason}.")
