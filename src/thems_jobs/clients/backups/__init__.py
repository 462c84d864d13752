"""Copies of the database's data, streamed from a member to a folder of this machine or to a bucket."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from datetime import UTC, datetime
from typing import IO, TYPE_CHECKING, Any, Protocol

from thems_jobs.clients.backups.bucket import Bucket
from thems_jobs.clients.backups.folder import Folder
from thems_jobs.clients.backups.stream import Stream
from thems_jobs.clock import run_detached
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Backup
from thems_jobs.core.roles.database.retention import (
    MAX_CLOCK_SKEW_S,
    RetentionPolicy,
    estimate_growth_bytes,
    expired_backups,
)
from thems_jobs.errors import StepFailed

if TYPE_CHECKING:
    import subprocess
    from concurrent.futures import Future

__all__ = ["Backups", "Bucket", "Folder"]

STALLED_S = 180.0  # without any output; a copy reports its progress every five seconds
TIMEOUT_S = 10.0  # after so long without an answer, the folder is on a share that hangs


TIME_FORMAT = "%Y-%m-%dT%H:%M:%SZ"


class BackupStorage(Protocol):
    """Where copies are kept, each with a note beside it."""

    def format_path(self, name: str) -> str: ...
    def find_problem(self) -> str: ...
    def get_free_bytes(self) -> int | None: ...
    def list_metadata(self, ours: re.Pattern[str]) -> dict[str, dict[str, Any]]: ...
    def write(self, name: str, stream: Stream, ours: re.Pattern[str], /) -> None: ...
    def open_backup(self, name: str) -> AbstractContextManager[IO[bytes]]: ...
    def write_metadata(self, name: str, note: dict[str, Any]) -> None: ...
    def remove(self, name: str) -> None: ...
    def build_error(self, what: str) -> StepFailed: ...


class Backups:
    """The backups of one platform's database tier."""

    def __init__(
        self,
        place: BackupStorage,
        prefix: str,
        keep: RetentionPolicy,
        stalled_s: float = STALLED_S,
        answers_s: float = TIMEOUT_S,
    ) -> None:
        """Given the prefix of the tier's machine names and which copies to keep, touch nothing yet."""
        self._place = place
        self._ours = re.compile(rf"{re.escape(prefix)}\d+-\d{{8}}T\d{{6}}Z")
        self._keep = keep
        self._stalled_s = stalled_s
        self._answers_s = answers_s
        self._looking: Future[Backup | Unknown | None] | None = None
        self._until = 0.0
        self._beginning = threading.Lock()
        self._cancelled = threading.Event()
        self._under_way: set[str] = set()

    @property
    def in_progress(self) -> frozenset[str]:
        """The members that are being copied right now."""
        return frozenset(self._under_way)

    def find_latest(self) -> Backup | Unknown | None:
        """Return the newest complete copy, None if there is none, or why copies cannot be kept there.

        A share that hangs blocks whoever reads it. So one thread reads it, and a run waits for that thread only once.
        """
        with self._beginning:
            if self._looking is None or self._looking.done():
                self._until, self._looking = time.monotonic() + self._answers_s, run_detached(self._query_latest)
            looking, until = self._looking, self._until
        with suppress(TimeoutError):
            return looking.result(max(0.0, until - time.monotonic()))
        return Unknown(f"it did not answer within {self._answers_s:g} s")

    def _query_latest(self) -> Backup | Unknown | None:
        if trouble := self._place.find_problem():
            return Unknown(trouble)
        try:
            return next(iter(self._list_complete()), None)
        except OSError as error:
            return Unknown(f"it cannot be read: {error.strerror}")

    def cancel(self) -> None:
        """Cancel all copies within a second, including any that are started from now on; nothing of them remains."""
        self._cancelled.set()

    def save(self, member: str, begin: Callable[[], subprocess.Popen[bytes]], tidy: bool = True) -> Backup:
        """Given what starts the stream of a member's data, make a copy of it, and, to `tidy` up, remove old copies.

        Raise EffectFailed, Transient or Unreachable if the copy is not complete; it does not count then.
        """
        if isinstance(there := self.find_latest(), Unknown):
            raise self._place.build_error(there.reason)
        self._under_way.add(member)
        try:
            name = f"{member}-{datetime.now(UTC):%Y%m%dT%H%M%SZ}"
            with Stream(member, begin(), self._cancelled, self._stalled_s) as stream:
                self._place.write(name, stream, self._ours)
            whole = self._list_complete()
            for backup in expired_backups(whole, self._keep, time.time()) if tidy else ():
                self._place.remove(backup.name)
        except OSError as error:
            raise self._place.build_error(f"it cannot be read: {error.strerror}") from error
        finally:
            self._under_way.discard(member)
        saved = next((backup for backup in whole if backup.name == name), None)
        if saved is None:
            raise StepFailed(self._place.format_path(name), "it has disappeared.", "", "backup-failed")
        return saved

    def estimate_shortfall(self) -> int:
        """Return how many bytes will be missing within two weeks, with a copy every night; 0 if none, or unknown."""
        if not isinstance(self.find_latest(), Backup):  # also waits no longer than that for a share that hangs
            return 0
        free = self._place.get_free_bytes()
        return 0 if free is None else max(0, estimate_growth_bytes(self.list_backups(), self._keep, time.time()) - free)

    def list_backups(self) -> tuple[Backup, ...]:
        """Return all whole copies, newest first. Raise EffectFailed if they cannot be read."""
        try:
            return tuple(self._list_complete())
        except OSError as error:
            raise self._place.build_error(f"it cannot be read: {error.strerror}") from error

    def mark_verified(self, backup: Backup, tables: int) -> None:
        """Write down that a database has just been started from a copy, and had so many sound tables."""
        note = self._place.list_metadata(self._ours).get(backup.name, {})
        self._place.write_metadata(
            backup.name, note | {"proved_at": f"{datetime.now(UTC):{TIME_FORMAT}}", "tables": tables}
        )

    def open_backup(self, backup: Backup) -> AbstractContextManager[IO[bytes]]:
        """Give a copy as a file, for `thems-galera restore`. Raise EffectFailed if it cannot be read."""
        return self._place.open_backup(backup.name)

    def _list_complete(self) -> list[Backup]:
        """Return all whole copies, newest first; last those whose time has not come yet: their clock was wrong."""
        found = list[Backup]()
        for name, note in self._place.list_metadata(self._ours).items():
            with suppress(KeyError, ValueError, TypeError):
                proved_at = _parse_time(note["proved_at"]) if "proved_at" in note else None
                copied = str(note["member"]), str(note["uuid"]), int(note["seqno"]), self._place.format_path(name)
                found.append(Backup(_parse_time(note["at"]), *copied, proved_at, int(note.get("bytes", 0))))
        latest = time.time() + MAX_CLOCK_SKEW_S
        return sorted(found, key=lambda backup: (backup.at <= latest, backup.at), reverse=True)


def _parse_time(text: str) -> float:
    """Given a time in a note, return it in unix seconds."""
    return datetime.fromisoformat(text).timestamp()
