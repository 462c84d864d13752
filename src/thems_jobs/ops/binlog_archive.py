"""The binlog archive: collecting segments from the members, its status, its retention, and verified replays."""

import gzip
import logging
import tempfile
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import IO

from thems_jobs.clients.backups import Backups
from thems_jobs.core.facts import Facts, Machine, Phase, Unknown
from thems_jobs.core.roles.database import archive, replay
from thems_jobs.core.roles.database.archive import ArchiveFacts, ArchiveStatus, Segment
from thems_jobs.core.roles.database.binlog import MAGIC
from thems_jobs.core.roles.database.facts import Backup, DatabaseFacts
from thems_jobs.core.roles.database.members import list_database_machines
from thems_jobs.core.roles.database.replay import Content, Route, Target
from thems_jobs.core.roles.database.restore import UNREADABLE_REMEDY
from thems_jobs.core.schema.platform import Platform
from thems_jobs.errors import Refused, StepFailed, ThemsError, Unreachable
from thems_jobs.ops.clients import Clients

log = logging.getLogger(__name__)

Progress = Callable[[str], None]  # takes a progress message


@dataclass(frozen=True)
class Replay:
    """A backup, and the verified transactions that lead from it to a target."""

    backup: Backup
    binlog: IO[bytes]  # gzipped, in a temporary file without a name
    transactions: int
    at: float  # Unix time that the result is from
    warnings: tuple[str, ...] = ()


def get_backups(clients: Clients) -> Backups | None:
    """Return the database's backups if they have a binlog archive. Simulated VMs have none."""
    backups = clients.databases.backups if clients.databases else None
    return backups if backups and backups.binlogs else None


def list_members(platform: Platform, facts: Facts) -> list[Machine]:
    """Return the reachable database nodes that serve or have served."""
    nodes = list_database_machines(platform, facts)
    return [one for one in nodes if one.reachable and one.phase not in (None, Phase.BUILDING)]


def collect(clients: Clients, members: Sequence[Machine]) -> tuple[int, list[str]]:
    """Archive the members' latest transactions, and all segments that only they hold.

    Return the number of new segments, and a sentence for each member that failed. Raise ThemsError if the archive
    cannot be listed.
    """
    backups = get_backups(clients)
    if backups is None or backups.binlogs is None or not members:
        return 0, []
    binlogs = backups.binlogs

    def fetch(member: Machine) -> list[Segment] | str:
        try:
            return clients.binlogs.fetch_spool(member.name, member.address, 0.0, flush=True)[0]
        except ThemsError as error:
            return f"The binlogs of {member.name} were not collected: {error.detail}"

    spools = clients.clock.map_parallel(fetch, list(members))
    failures, count = [spool for spool in spools if isinstance(spool, str)], 0
    held = [(member, spool) for member, spool in zip(members, spools, strict=True) if isinstance(spool, list) and spool]
    known = set(binlogs.list_segments(min(spool[0].until for _, spool in held))) if held else set()
    for member, spool in held:
        try:
            if new := [segment for segment in spool if segment not in known]:
                clients.binlogs.send(member.name, member.address, new, binlogs.add)
                count += len(new)
        except ThemsError as error:
            failures.append(f"The binlogs of {member.name} were not collected: {error.detail}")
    return count, failures


def try_collecting(clients: Clients, members: Sequence[Machine]) -> None:
    """Collect segments before other work, and only warn of failures: the other members have the same transactions."""
    try:
        failures = collect(clients, members)[1]
    except ThemsError as error:
        failures = [f"The binlogs were not collected: {error}"]
    for failure in failures:
        log.warning("%s", failure)


def prune(platform: Platform, clients: Clients, facts: Facts) -> None:
    """After a backup: collect, delete the expired segments, and record since when the archive has no gap."""
    backups = get_backups(clients)
    if backups is None or backups.binlogs is None:
        return
    try_collecting(clients, list_members(platform, facts))
    backups.remove_expired_binlogs()
    present = backups.list_backups()
    windows = archive.list_windows(present, backups.binlogs.list_segments())
    if (positions := archive.list_positions(present)) and windows:
        backups.annotate(positions[-1][1], {"recoverable_from": windows[-1].start})


def observe_archive(platform: Platform, clients: Clients, facts: Facts) -> Facts:
    """Add the recovery point to the facts."""
    return facts.updated(ArchiveFacts(_fetch_status(platform, clients, facts)))


def _fetch_status(platform: Platform, clients: Clients, facts: Facts) -> ArchiveStatus | Unknown | None:
    backups, latest = get_backups(clients), facts.get(DatabaseFacts).backup
    if backups is None or backups.binlogs is None:
        return None
    if isinstance(latest, Unknown):
        return latest
    try:
        present = backups.list_backups()
        checked = archive.find_checked_backup(present)
        since = archive.compute_listing_start(checked.positions[0], checked) if checked else 0.0

        def fetch(member: Machine) -> tuple[list[Segment], str | Unknown]:
            try:
                return clients.binlogs.fetch_spool(member.name, member.address, since)
            except Unreachable as error:
                return [], Unknown(error.detail.rstrip("."))
            except ThemsError as error:
                return [], error.detail.rstrip(".")

        serving = [member for member in list_members(platform, facts) if member.phase is Phase.SERVING]
        spools = clients.clock.map_parallel(fetch, serving)  # first: a segment moves from there to the archive
        archived = backups.binlogs.list_segments(since)
    except ThemsError as error:
        return Unknown(error.detail.rstrip("."))
    problems = {
        member.name: problem
        for member, (spool, problem) in zip(serving, spools, strict=True)
        if problem and not archive.is_retrying(problem, spool, facts.at)
    }
    return archive.build_status(present, archived, [one for spool, _ in spools for one in spool], problems)


def prepare_replay(platform: Platform, backups: Backups, target: Target, progress: Progress) -> Replay:
    """Read and verify all that leads to the target.

    Raise UsageError if it is outside the recovery window, and Refused if the backup or a segment is unusable.
    """
    assert backups.binlogs  # noqa: S101 - see get_backups
    present, zone, route = backups.list_backups(), platform.time_zone, None
    if start := replay.find_start(present, target):
        route = replay.find_route(*start, backups.binlogs.list_segments(archive.compute_listing_start(*start)), target)
    if route is None:
        raise replay.explain_no_route(present, backups.binlogs.list_segments(), target, zone)
    expect_intact(backups, route.backup)
    return read_route(backups, route, target, zone, progress)


def expect_intact(backups: Backups, backup: Backup) -> None:
    """Read a whole backup. Raise Refused if it is damaged or cannot be decrypted."""
    if damage := backups.find_damage(backup):
        raise Refused("backup-unreadable", backup.name, f"{damage}.", f"Nothing was changed. {UNREADABLE_REMEDY}")


def read_route(backups: Backups, route: Route, target: Target, zone: str, progress: Progress) -> Replay:
    """Write a route's transactions to one binlog file. Raise Refused if any is lacking."""
    damaged, count, at, description = list[str](), 0, route.start.at, b""

    def read() -> Iterator[tuple[Segment, Content]]:
        for segment, content in backups.binlogs.read_all(route.segments, progress) if backups.binlogs else ():
            damaged.extend([f"{segment.name} is unusable: {content}."] if isinstance(content, str) else [])
            yield segment, content

    try:
        file = tempfile.TemporaryFile()  # noqa: SIM115 - the Replay owns it
        with gzip.GzipFile("", "wb", 1, file) as packed:
            for transaction in replay.select_transactions(route, target, read(), zone):
                if transaction.description != description:  # of another file, perhaps of another version
                    packed.write((b"" if description else MAGIC) + transaction.description)
                packed.write(transaction.events)
                count, at, description = count + 1, transaction.at, transaction.description
        file.flush()
    except OSError as error:
        remedy = "Free space there, or set TMPDIR to another directory."
        raise StepFailed(tempfile.gettempdir(), f"the binlog cannot be written: {error.strerror}.", remedy) from error
    warnings = tuple(f"{sentence} Another member's segment replaces it." for sentence in damaged)
    return Replay(route.backup, file, count, at if target.cluster else target.at, warnings)


def run_replay(
    clients: Clients, machine: Machine, prepared: Replay, queries: Sequence[str] = ()
) -> tuple[int, list[str]]:
    """Load the backup on a temporary VM, apply the binlog and check all tables.

    Return the number of tables and the output of each query. Raise StepFailed if the data is damaged.
    """
    assert clients.databases  # noqa: S101 - there is a backup
    assert clients.databases.backups  # noqa: S101
    with clients.databases.backups.open_backup(prepared.backup) as content:
        clients.databases.machines.load_backup(machine.name, machine.address, content)
    prepared.binlog.seek(0)
    binlog = prepared.binlog if prepared.transactions else None
    return clients.databases.machines.replay(machine.name, machine.address, binlog, queries)
