"""Database backups, streamed from a Galera member to a directory on the control node or to an S3 bucket."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, suppress
from dataclasses import asdict
from datetime import UTC, datetime
from typing import IO, TYPE_CHECKING, Any, Protocol

from thems_jobs.clients.backups import integrity
from thems_jobs.clients.backups.binlogs import BinlogArchive
from thems_jobs.clients.backups.bucket import Bucket
from thems_jobs.clients.backups.folder import Folder
from thems_jobs.clients.backups.journal import Journal
from thems_jobs.clients.backups.stream import Stream
from thems_jobs.clock import run_detached
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import JOURNAL, Backup, Position, Recovery
from thems_jobs.core.roles.database.retention import (
    MAX_CLOCK_SKEW_S,
    RetentionPolicy,
    estimate_growth_bytes,
    expired_backups,
    find_binlog_horizon,
)
from thems_jobs.errors import StepFailed

if TYPE_CHECKING:
    import subprocess
    from concurrent.futures import Future

__all__ = ["Backups", "Bucket", "Folder"]

STALLED_S = 180.0  # without any output; a running backup reports progress every five seconds
TIMEOUT_S = 10.0  # a directory that takes longer to list is assumed to be on a hung network share
TIME_FORMAT = "%Y-%m-%dT%H:%M:%SZ"


class BackupStorage(Protocol):
    """A storage location for backups, each with a metadata file beside it."""

    def format_path(self, name: str) -> str: ...
    def find_problem(self) -> str: ...
    def get_free_bytes(self) -> int | None: ...
    def list_metadata(self, pattern: re.Pattern[str]) -> dict[str, dict[str, Any]]: ...
    def write(self, name: str, stream: Stream, pattern: re.Pattern[str], /) -> None: ...
    def open_backup(self, name: str) -> AbstractContextManager[IO[bytes]]: ...
    def write_metadata(self, name: str, metadata: dict[str, Any]) -> None: ...
    def remove(self, name: str) -> None: ...
    def build_error(self, problem: str) -> StepFailed: ...
    def list_files(self, prefix: str, start: str) -> list[str]: ...
    def list_old_versions(self, path: str, /) -> list[str]: ...
    def read_file(self, path: str, version: str | None = None, /) -> bytes: ...
    def write_file(self, path: str, content: IO[bytes]) -> None: ...
    def remove_files(self, prefix: str, end: str) -> None: ...


class Backups:
    """The backups of one platform's database tier."""

    def __init__(
        self,
        storage: BackupStorage,
        prefix: str,
        policy: RetentionPolicy,
        stalled_s: float = STALLED_S,
        timeout_s: float = TIMEOUT_S,
        binlog_prefix: str = "",
    ) -> None:
        """`prefix` starts the tier's VM names, `binlog_prefix` its archive, if any. The storage is not accessed yet."""
        self.binlogs = BinlogArchive(storage, binlog_prefix) if binlog_prefix else None
        self.journal = Journal(storage, f"{prefix}{JOURNAL}")
        self._storage = storage
        self._name_pattern = re.compile(rf"{re.escape(prefix)}\d+-\d{{8}}T\d{{6}}Z")
        self._policy = policy
        self._stalled_s = stalled_s
        self._timeout_s = timeout_s
        self._listing: Future[Backup | Unknown | None] | None = None
        self._until = 0.0
        self._listing_lock = threading.Lock()
        self._cancelled = threading.Event()
        self._in_progress: set[str] = set()

    @property
    def in_progress(self) -> frozenset[str]:
        """The names of the members with a running backup."""
        return frozenset(self._in_progress)

    def find_latest(self) -> Backup | Unknown | None:
        """Return the latest backup that no replay made, None if there is none, or Unknown if the storage is unusable.

        A hung share blocks its reader. One background thread therefore reads it, and a run waits for it only once.
        """
        with self._listing_lock:
            if self._listing is None or self._listing.done():
                self._until, self._listing = time.monotonic() + self._timeout_s, run_detached(self._query_latest)
            listing, until = self._listing, self._until
        with suppress(TimeoutError):
            return listing.result(max(0.0, until - time.monotonic()))
        return Unknown(f"it did not respond within {self._timeout_s:g} s")

    def _query_latest(self) -> Backup | Unknown | None:
        if problem := self._storage.find_problem():
            return Unknown(problem)
        try:
            return next((backup for backup in self._list_complete() if not backup.recovery), None)
        except OSError as error:
            return Unknown(f"it cannot be read: {error.strerror}")

    def cancel(self) -> None:
        """Cancel running and future backups within a second and discard their partial data."""
        self._cancelled.set()

    def save(
        self,
        member: str,
        start_stream: Callable[[], subprocess.Popen[bytes]],
        tidy: bool = True,
        recovery: Recovery | None = None,
    ) -> Backup:
        """Back up a member from the process that `start_stream` starts. With `tidy`, then delete expired backups.

        Raise StepFailed, Transient or Unreachable if the backup is incomplete; it is then not listed.
        """
        if isinstance(latest := self.find_latest(), Unknown):
            raise self._storage.build_error(latest.reason)
        self._in_progress.add(member)
        try:
            name = f"{member}-{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
            more = {"recovery": asdict(recovery)} if recovery else {}
            with Stream(member, start_stream(), self._cancelled, self._stalled_s, more) as stream:
                self._storage.write(name, stream, self._name_pattern)
            complete = self._list_complete()
            for backup in expired_backups(complete, self._policy, time.time()) if tidy else ():
                self._storage.remove(backup.name)
        except OSError as error:
            raise self._storage.build_error(f"it cannot be read: {error.strerror}") from error
        finally:
            self._in_progress.discard(member)
        saved = next((backup for backup in complete if backup.name == name), None)
        if saved is None:
            raise StepFailed(
                self._storage.format_path(name), "the backup disappeared after it was written.", "", "backup-failed"
            )
        return saved

    def estimate_shortfall(self) -> int:
        """Return the bytes of space that two more weeks of nightly backups would lack; 0 if none or unknown."""
        if not isinstance(self.find_latest(), Backup):  # also bounds the wait for a hung share
            return 0
        free = self._storage.get_free_bytes()
        return (
            0 if free is None else max(0, estimate_growth_bytes(self.list_backups(), self._policy, time.time()) - free)
        )

    def list_backups(self) -> tuple[Backup, ...]:
        """Return all complete backups, newest first. Raise StepFailed if the storage cannot be read."""
        try:
            return tuple(self._list_complete())
        except OSError as error:
            raise self._storage.build_error(f"it cannot be read: {error.strerror}") from error

    def mark_verified(self, backup: Backup, tables: int) -> None:
        """Record in a backup's metadata that it has just passed a restore test with this many intact tables."""
        self.annotate(backup, {"proved_at": f"{datetime.now(UTC):{TIME_FORMAT}}", "tables": tables})

    def mark_restored(self, backup: Backup, start: Position) -> None:
        """Record that a new cluster starts from this backup, so that its binlogs can be replayed onto it."""
        others = [one for one in backup.positions if one.uuid not in (backup.uuid, start.uuid)]
        self.annotate(backup, {"restored_as": [asdict(one) for one in (*others, start)]})

    def annotate(self, backup: Backup, values: Mapping[str, Any]) -> None:
        """Add values to a backup's metadata. Raise ThemsError if the storage cannot be used."""
        try:
            if metadata := self._storage.list_metadata(self._name_pattern).get(backup.name):
                self._storage.write_metadata(backup.name, {**metadata, **values})
        except OSError as error:
            raise self._storage.build_error(f"it cannot be written: {error.strerror}") from error

    def remove_expired_binlogs(self) -> None:
        """Delete the segments that precede the oldest daily backup. Raise ThemsError if the storage cannot be used."""
        if self.binlogs and (horizon := self.find_horizon()):
            self.binlogs.remove_before(horizon)

    def find_horizon(self) -> float:
        """Return the Unix time from which binlogs are retained; 0 for all. Raise ThemsError like `list_backups`."""
        return find_binlog_horizon(self.list_backups(), self._policy, time.time()) or 0.0

    def open_backup(self, backup: Backup) -> AbstractContextManager[IO[bytes]]:
        """Open a backup as input for `thems-galera restore`. Raise StepFailed if it cannot be read."""
        return self._storage.open_backup(backup.name)

    def find_damage(self, backup: Backup) -> str:
        """Read and decrypt a whole database backup. Return why it cannot be restored, or "" if it is intact.

        Raise UsageError if the key file is invalid, and Transient or Unreachable if the bucket does not respond.
        """
        try:
            with self.open_backup(backup) as content:
                return integrity.find_damage(content, backup)
        except StepFailed as error:
            return error.detail.rstrip(".")
        except OSError as error:
            return f"it cannot be read: {error.strerror}"

    def _list_complete(self) -> list[Backup]:
        """Return all complete backups, newest first. Those dated in the future (wrong clock) come last."""
        found = list[Backup]()
        for name, metadata in self._storage.list_metadata(self._name_pattern).items():
            with suppress(KeyError, ValueError, TypeError):
                found.append(_parse_backup(metadata, self._storage.format_path(name)))
        latest = time.time() + MAX_CLOCK_SKEW_S
        return sorted(found, key=lambda backup: (backup.at <= latest, backup.at), reverse=True)


def _parse_backup(metadata: Mapping[str, Any], path: str) -> Backup:
    at, uuid = _parse_time(metadata["at"]), str(metadata["uuid"])
    # A crash may reset the GTID: findings/galera-recovery-forgets-the-gtid.sh. A replay then uses an earlier backup.
    is_known = "gtid" in metadata and (metadata["gtid"] or not metadata["seqno"])
    own = [Position(uuid, int(metadata["gtid"]), at)] if is_known else []
    return Backup(
        at, str(metadata["member"]), uuid, int(metadata["seqno"]), path,
        _parse_time(metadata["proved_at"]) if "proved_at" in metadata else None, int(metadata.get("bytes", 0)),
        (*own, *(Position(**one) for one in metadata.get("restored_as", ()))), float(metadata.get("seconds", 0)),
        metadata.get("recoverable_from"), Recovery(**metadata["recovery"]) if "recovery" in metadata else None,
        str(metadata.get("version", "")), bool(metadata.get("restoring")),
    )  # fmt: skip


def _parse_time(text: str) -> float:
    """Convert a metadata timestamp to Unix time in seconds."""
    return datetime.fromisoformat(text).timestamp()
