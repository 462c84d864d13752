"""Output on recovery: the backup, the recovery window and the offsite replica in `status`, and `binlog list`."""

from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

from rich.console import Group, RenderableType
from rich.table import Table
from rich.text import Text

from thems_jobs.core import humanize
from thems_jobs.core.checks import Check
from thems_jobs.core.facts import Facts, Unknown
from thems_jobs.core.replication import SyncMarker
from thems_jobs.core.roles.database import archive
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.large_changes import LargeChange
from thems_jobs.core.schema.platform import Platform
from thems_jobs.core.times import format_local_iso
from thems_jobs.output.terminal import make_text

MAX_STATEMENT = 80  # characters
MAX_SYNC_AGE_S = 30 * 3600.0  # a full sync of the offsite replica runs every night


def render_backup(facts: Facts) -> list[Text]:
    """Return the age of the newest database backup. If there is none, the readiness list says so."""
    newest = facts.get(DatabaseFacts).backup
    if not isinstance(newest, Backup):
        return []
    age = humanize.format_seconds(max(0.0, facts.at - newest.at))
    return [make_text(f"newest database backup: {age} old, from {newest.member}: {newest.path}")]


def render_replica(facts: Facts, marker: SyncMarker | str | None, readiness: Sequence[Check]) -> list[Text]:
    """Return the offsite replica's last full sync, and its lag unless that is a gap. A str is an error message."""
    if marker is None:
        return []
    if isinstance(marker, str):
        return [make_text(f"offsite replica: {marker}", "bold red")]
    age_s = max(0.0, facts.at - marker.at)
    age = humanize.format_seconds(age_s)
    found = f"{marker.there:,} of {marker.objects:,} objects at the last full sync, {age} ago"
    lag = [make_text(check.measured) for check in readiness if check.name == "replica" and check.ok]
    return [make_text(f"offsite replica: {found}", "" if marker.whole and age_s < MAX_SYNC_AGE_S else "bold red"), *lag]


def build_replica_json(marker: SyncMarker | str | None) -> dict[str, Any] | None:
    """Return the last full sync, or {"unknown"}; None without a replica."""
    if isinstance(marker, str):
        return {"unknown": marker}
    return {**asdict(marker), "at": humanize.format_iso(marker.at)} if marker else None


def build_backup_json(facts: Facts) -> dict[str, Any] | None:
    """Return the newest backup, or {"unknown"}; None if there is none."""
    newest = facts.get(DatabaseFacts).backup
    if isinstance(newest, Unknown):
        return {"unknown": newest.reason}
    keys = ("member", "uuid", "seqno", "path", "proved_at", "size")
    return {"at": humanize.format_iso(newest.at), **{key: getattr(newest, key) for key in keys}} if newest else None


def render_recovery(platform: Platform, facts: Facts) -> list[Text]:
    """Return the lines on the recovery window and the archive's problems; [] if the platform has no archive."""
    status = facts.get(archive.ArchiveFacts).status
    if isinstance(status, Unknown):
        return [make_text(f"the recovery window is unknown: {status.reason}", "bold red")]
    if status is None:
        return []
    problems = archive.find_problems(platform, status, facts.at).values()
    lines = [make_text(f"{fact}. {action}", "bold red" if status.windows else "yellow") for fact, action in problems]
    if not status.windows:
        return lines
    window = f"recoverable {archive.describe_windows(status.windows, platform.time_zone, facts.at)}"
    if not archive.is_uploaded_by_members(platform):
        window += f"; off the database nodes up to {format_local_iso(status.archived_until, platform.time_zone)}"
    return [make_text(window), *lines]


def build_recovery_json(platform: Platform, facts: Facts) -> dict[str, Any] | None:
    """Return {"windows": [{"from", "to"}], "archived_until", "problems"}, or {"unknown"}; None without an archive."""
    status = facts.get(archive.ArchiveFacts).status
    if not isinstance(status, archive.ArchiveStatus):
        return {"unknown": status.reason} if status else None
    return {
        "windows": [{"from": humanize.format_iso(w.start), "to": humanize.format_iso(w.end)} for w in status.windows],
        "archived_until": humanize.format_iso(status.archived_until) if status.windows else None,
        "problems": [fact for fact, _ in archive.find_problems(platform, status, facts.at).values()],
    }


def render_changes(
    changes: Sequence[tuple[str, LargeChange]], period: tuple[float, float], min_rows: int, zone: str
) -> RenderableType:
    """Render one line for each change and its transaction ID, and then how to go back."""
    if not changes:
        since, until = (format_local_iso(int(at), zone) for at in period)
        return make_text(f"No schema change, and no change of {min_rows:,} rows or more, from {since} to {until}.")
    table = Table.grid(padding=(0, 2))
    for is_whole in (True, True, False):
        table.add_column(no_wrap=is_whole, overflow="fold")
    for key, one in changes:
        style = "bold" if one.verb == "DELETE" or one.subject.upper().startswith(("DROP", "TRUNCATE")) else ""
        table.add_row(*(make_text(text, style) for text in (format_local_iso(one.at, zone), key, _describe(one))))
    return Group(table, make_text("To go back to just before one of them: thems-jobs restore --before ID", "bold"))


def _describe(change: LargeChange) -> str:
    if not change.verb:
        return change.subject[:MAX_STATEMENT] + "…" * (len(change.subject) > MAX_STATEMENT)
    text = f"{change.verb} {humanize.format_count(change.rows, 'row')} of {change.subject}"
    series = f", in {change.transactions:,} transactions over {change.last_at - change.at + 1} s"
    return text + series * (change.transactions > 1)
