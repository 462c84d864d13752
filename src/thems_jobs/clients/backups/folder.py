"""Copies in a folder of this machine: NAME.tar.gz, with NAME.json beside it.

A copy is written as NAME.tar.gz.partial, and counts once it has been renamed.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from thems_jobs.clients.backups.stream import CHUNK, HashingReader
from thems_jobs.errors import StepFailed

if TYPE_CHECKING:
    from thems_jobs.clients.backups.stream import Stream

BACKUP_SUFFIX, PARTIAL_SUFFIX, METADATA_SUFFIX = ".tar.gz", ".tar.gz.partial", ".json"
DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class Folder:
    """A folder that keeps the copies of one tier, and perhaps other things."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def format_path(self, name: str) -> str:
        """Return where a copy is, as people write it."""
        return str(self._path / f"{name}{BACKUP_SUFFIX}")

    def find_problem(self) -> str:
        """Return why copies cannot be kept here, or ""."""
        try:
            there = self._path.is_dir()
            if not os.access(self._path if there else self._path.parent, os.W_OK | os.X_OK):
                missing = "it does not exist and cannot be created" if not there else "it cannot be written to"
                return f"{missing} by {_account()}"
        except OSError as error:
            return f"it cannot be read: {error.strerror}"
        return ""

    def get_free_bytes(self) -> int | None:
        """Return how many bytes are free, None if it cannot be read."""
        try:
            return shutil.disk_usage(self._path).free
        except OSError:
            return None

    def list_metadata(self, ours: re.Pattern[str]) -> dict[str, dict[str, Any]]:
        """Return the notes of all whole copies with such names, by name."""
        if not self._path.is_dir():
            return {}
        names = [path.name.removesuffix(BACKUP_SUFFIX) for path in self._path.glob(f"*{BACKUP_SUFFIX}")]
        found = {name: self._read_metadata(name) for name in names if ours.fullmatch(name)}
        return {name: note for name, note in found.items() if note}

    def write(self, name: str, stream: Stream, ours: re.Pattern[str]) -> None:
        """Write a copy and its note; also remove what dead runs have left. Nothing remains of one that is not whole."""
        try:
            self._path.mkdir(mode=0o700, exist_ok=True)
            self._remove_orphans(ours)
            with self._partial(name) as file:
                measured = HashingReader(stream)
                shutil.copyfileobj(measured, file, CHUNK)
                file.flush()
                os.fsync(file.fileno())
                self.write_metadata(name, stream.note | measured.size_and_checksum)
                (self._path / f"{name}{PARTIAL_SUFFIX}").rename(self._path / f"{name}{BACKUP_SUFFIX}")
                self._sync()
        except OSError as error:
            raise self._unwritable(error) from error

    def write_metadata(self, name: str, note: dict[str, Any]) -> None:
        """Write a copy's note, at once or not at all."""
        path = self._path / f"{name}{METADATA_SUFFIX}"
        new = path.with_name(f"{path.name}.tmp")
        with os.fdopen(os.open(new, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600), "w") as file:
            file.write(json.dumps(note, indent=2) + "\n")
            file.flush()
            os.fsync(file.fileno())
        new.rename(path)

    @contextmanager
    def open_backup(self, name: str) -> Iterator[IO[bytes]]:
        """Give a copy as an open file."""
        with (self._path / f"{name}{BACKUP_SUFFIX}").open("rb") as file:
            yield file

    def remove(self, name: str) -> None:
        """Remove a copy with its note."""
        (self._path / f"{name}{BACKUP_SUFFIX}").unlink(missing_ok=True)
        (self._path / f"{name}{METADATA_SUFFIX}").unlink(missing_ok=True)

    def _read_metadata(self, name: str) -> dict[str, Any]:
        """Return a copy's note, or {} if the copy is not whole."""
        with suppress(OSError, ValueError, KeyError, TypeError):
            note: dict[str, Any] = json.loads((self._path / f"{name}{METADATA_SUFFIX}").read_text())
            if (self._path / f"{name}{BACKUP_SUFFIX}").stat().st_size == note["bytes"]:
                return note
        return {}

    @contextmanager
    def _partial(self, name: str) -> Iterator[IO[bytes]]:
        """Yield a new file that stays locked as long as we live, so that others know that it is in use."""
        path = self._path / f"{name}{PARTIAL_SUFFIX}"
        with os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), "wb") as file:
            try:
                with suppress(OSError):  # a file system without locks: leftovers then stay
                    fcntl.flock(file, fcntl.LOCK_EX)
                yield file
            finally:
                path.unlink(missing_ok=True)

    def _remove_orphans(self, ours: re.Pattern[str]) -> None:
        """Remove partial files that nobody is writing, and notes without a copy."""
        for path in self._path.glob(f"*{PARTIAL_SUFFIX}"):
            if ours.fullmatch(path.name.removesuffix(PARTIAL_SUFFIX)) and not _is_locked(path):
                path.unlink(missing_ok=True)
        for path in self._path.glob(f"*{METADATA_SUFFIX}*"):
            name = path.name.partition(METADATA_SUFFIX)[0]
            if ours.fullmatch(name) and not any(
                (self._path / f"{name}{kind}").exists() for kind in (BACKUP_SUFFIX, PARTIAL_SUFFIX)
            ):
                path.unlink(missing_ok=True)

    def _sync(self) -> None:
        folder = os.open(self._path, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)

    def _unwritable(self, error: OSError) -> StepFailed:
        what, remedy = f"{_account()} cannot write a backup there: {error.strerror or error}", "Correct its permissions"
        if error.errno in DISK_FULL_ERRNOS:
            what, remedy = (
                "it is full",
                "Free some space there, or keep fewer copies (database.cluster.backup.keep_monthly)",
            )
        return self.build_error(what, remedy)

    def build_error(self, what: str, remedy: str = "Mount it, or correct its permissions") -> StepFailed:
        """Given why no copy can be kept here, return that as an error."""
        return StepFailed(str(self._path), f"{what}.", f"{remedy}, and run the same command again.", "backup-folder")


def _account() -> str:
    return f"the account with uid {os.geteuid()}"


def _is_locked(path: Path) -> bool:
    """True if a living process is writing this file."""
    with suppress(FileNotFoundError), path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return True
    return False
