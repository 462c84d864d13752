"""Backups in a directory on the control node: NAME.tar.gz, with metadata in NAME.json.

A backup is written as NAME.tar.gz.partial and is complete once it has been renamed.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from thems_jobs.clients.backups.stream import CHUNK, HashingReader
from thems_jobs.errors import DISK_FULL_ERRNOS, StepFailed

if TYPE_CHECKING:
    from thems_jobs.clients.backups.stream import Stream

BACKUP_SUFFIX, PARTIAL_SUFFIX, METADATA_SUFFIX = ".tar.gz", ".tar.gz.partial", ".json"


class Folder:
    """A directory with one tier's backups. It may contain other files too."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def format_path(self, name: str) -> str:
        """Return the backup's file path."""
        return str(self._path / f"{name}{BACKUP_SUFFIX}")

    def find_problem(self) -> str:
        """Return why the directory cannot store backups, or "" if it can."""
        try:
            exists = self._path.is_dir()
            if not os.access(self._path if exists else self._path.parent, os.W_OK | os.X_OK):
                missing = "it does not exist and cannot be created" if not exists else "it cannot be written to"
                return f"{missing} by {_account()}"
        except OSError as error:
            return f"it cannot be read: {error.strerror}"
        return ""

    def get_free_bytes(self) -> int | None:
        """Return the free disk space in bytes, or None if it cannot be read."""
        try:
            return shutil.disk_usage(self._path).free
        except OSError:
            return None

    def list_metadata(self, pattern: re.Pattern[str]) -> dict[str, dict[str, Any]]:
        """Return the metadata of complete backups whose names match, by name."""
        if not self._path.is_dir():
            return {}
        names = [path.name.removesuffix(BACKUP_SUFFIX) for path in self._path.glob(f"*{BACKUP_SUFFIX}")]
        found = {name: self._read_metadata(name) for name in names if pattern.fullmatch(name)}
        return {name: metadata for name, metadata in found.items() if metadata}

    def write(self, name: str, stream: Stream, pattern: re.Pattern[str]) -> None:
        """Write a backup and its metadata, and delete leftovers of killed runs. A partial backup is deleted."""
        try:
            self._path.mkdir(mode=0o700, exist_ok=True)
            self._remove_orphans(pattern)
            with self._partial(name) as file:
                reader = HashingReader(stream)
                shutil.copyfileobj(reader, file, CHUNK)
                file.flush()
                os.fsync(file.fileno())
                self.write_metadata(name, stream.metadata | reader.size_and_checksum)
                (self._path / f"{name}{PARTIAL_SUFFIX}").rename(self._path / f"{name}{BACKUP_SUFFIX}")
                self._sync()
        except OSError as error:
            raise self._unwritable(error) from error

    def write_metadata(self, name: str, metadata: dict[str, Any]) -> None:
        """Write a backup's metadata atomically."""
        path = self._path / f"{name}{METADATA_SUFFIX}"
        new = path.with_name(f"{path.name}.tmp")
        with os.fdopen(os.open(new, os.O_CREAT | os.O_TRUNC | os.O_WRONLY, 0o600), "w") as file:
            file.write(json.dumps(metadata, indent=2) + "\n")
            file.flush()
            os.fsync(file.fileno())
        new.rename(path)

    @contextmanager
    def open_backup(self, name: str) -> Iterator[IO[bytes]]:
        """Yield the backup as an open file."""
        with (self._path / f"{name}{BACKUP_SUFFIX}").open("rb") as file:
            yield file

    def remove(self, name: str) -> None:
        """Delete a backup and its metadata."""
        (self._path / f"{name}{BACKUP_SUFFIX}").unlink(missing_ok=True)
        (self._path / f"{name}{METADATA_SUFFIX}").unlink(missing_ok=True)

    def list_files(self, prefix: str, start: str) -> list[str]:
        """Return the relative paths of the files two directories below `prefix`, from the directory `start` on."""
        with self._translate_errors():
            folders = [f"{path.relative_to(self._path)}/" for path in (self._path / prefix).glob("*/*/")]
            return [one + name for one in folders if one >= start for name in os.listdir(self._path / one)]  # noqa: PTH208

    def list_old_versions(self, _path: str) -> list[str]:
        """Return []: a directory has no versions."""
        return []

    def read_file(self, path: str, _version: str | None = None, /) -> bytes:
        """Return a file's content."""
        with self._translate_errors():
            return (self._path / path).read_bytes()

    def write_file(self, path: str, content: IO[bytes]) -> None:
        """Write a file. It gets its name only when it is whole."""
        with self._translate_errors():
            for folder in reversed(Path(path).parents):
                (self._path / folder).mkdir(mode=0o700, exist_ok=True)
            with tempfile.NamedTemporaryFile(dir=(self._path / path).parent, suffix=".partial", delete=False) as file:
                try:
                    shutil.copyfileobj(content, file, CHUNK)
                    file.flush()
                    os.fsync(file.fileno())
                    Path(file.name).rename(self._path / path)
                finally:
                    Path(file.name).unlink(missing_ok=True)

    def remove_files(self, prefix: str, end: str) -> None:
        """Delete the directories below `prefix` that sort before `end`."""
        with self._translate_errors():
            for folder in (self._path / prefix).glob("*/"):
                if str(folder.relative_to(self._path)) < end:
                    shutil.rmtree(folder)

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if error.errno in DISK_FULL_ERRNOS:
                raise self._unwritable(error) from error
            raise self.build_error(f"{_account()} cannot use it: {error.strerror or error}") from error

    def _read_metadata(self, name: str) -> dict[str, Any]:
        """Return a backup's metadata, or {} if the backup is incomplete."""
        with suppress(OSError, ValueError, KeyError, TypeError):
            metadata: dict[str, Any] = json.loads((self._path / f"{name}{METADATA_SUFFIX}").read_text())
            if (self._path / f"{name}{BACKUP_SUFFIX}").stat().st_size == metadata["bytes"]:
                return metadata
        return {}

    @contextmanager
    def _partial(self, name: str) -> Iterator[IO[bytes]]:
        """Yield a new partial file, locked so that other runs can see that it is in use."""
        path = self._path / f"{name}{PARTIAL_SUFFIX}"
        with os.fdopen(os.open(path, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600), "wb") as file:
            try:
                with suppress(OSError):  # without file locks, leftovers are not cleaned up
                    fcntl.flock(file, fcntl.LOCK_EX)
                yield file
            finally:
                path.unlink(missing_ok=True)

    def _remove_orphans(self, pattern: re.Pattern[str]) -> None:
        """Delete unlocked partial files, and metadata that has no backup."""
        for path in self._path.glob(f"*{PARTIAL_SUFFIX}"):
            if pattern.fullmatch(path.name.removesuffix(PARTIAL_SUFFIX)) and not _is_locked(path):
                path.unlink(missing_ok=True)
        for path in self._path.glob(f"*{METADATA_SUFFIX}*"):
            name = path.name.partition(METADATA_SUFFIX)[0]
            if pattern.fullmatch(name) and not any(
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
        problem, remedy = (
            f"{_account()} cannot write a backup there: {error.strerror or error}",
            "Correct its permissions",
        )
        if error.errno in DISK_FULL_ERRNOS:
            problem, remedy = (
                "it is full",
                "Free up disk space, or retain fewer backups (database.cluster.backup.keep_monthly)",
            )
        return self.build_error(problem, remedy)

    def build_error(self, problem: str, remedy: str = "Mount it, or correct its permissions") -> StepFailed:
        """Return the error for an unusable backup directory."""
        return StepFailed(str(self._path), f"{problem}.", f"{remedy}, and run the same command again.", "backup-folder")


def _account() -> str:
    return f"the account with uid {os.geteuid()}"


def _is_locked(path: Path) -> bool:
    """Return whether a running process holds the lock on this file."""
    with suppress(FileNotFoundError), path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            return True
    return False
