"""Backups in an S3 bucket: NAME.tar.gz.age, encrypted on the control node, with metadata in NAME.json.

A backup is complete once its metadata exists. To decrypt one manually, run `age --decrypt` with the key file.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from io import BytesIO
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

import pyrage

from thems_jobs.clients.backups.stream import HashingReader
from thems_jobs.clock import run_detached
from thems_jobs.errors import StepFailed, ThemsError, UsageError

if TYPE_CHECKING:
    from concurrent.futures import Future

    from thems_jobs.clients.backups.stream import Stream
    from thems_jobs.clients.s3 import Objects

BACKUP_SUFFIX, METADATA_SUFFIX = ".tar.gz.age", ".json"
AGE_KEY_PREFIX = "AGE-SECRET-KEY-"
PROBE_BYTES = 256 * 1024  # age's header and a few of its chunks of 64 KiB, each of which is authenticated


class Bucket:
    """A bucket with one tier's backups. It may contain other objects too."""

    def __init__(self, objects: Objects, prefix: str, key_file: Path) -> None:
        """`prefix` starts every backup name; `key_file` holds the age identities. No request is sent yet."""
        self._objects, self._prefix, self._key_file = objects, prefix, key_file
        self._metadata_cache: dict[str, dict[str, Any]] = {}  # metadata cache, by backup name

    def format_path(self, name: str) -> str:
        """Return the backup's s3:// URL."""
        return f"s3://{self._objects.bucket}/{name}{BACKUP_SUFFIX}"

    def find_problem(self) -> str:
        """Return "": problems with a bucket only show when it is listed."""
        return ""

    def get_free_bytes(self) -> int | None:
        """Return None: S3 does not report free space. The disks of the storage nodes are checked separately."""
        return None

    def list_metadata(self, pattern: re.Pattern[str]) -> dict[str, dict[str, Any]]:
        """Return the metadata of complete backups whose names match, by name. Raise OSError if S3 fails."""
        try:
            sizes = self._objects.list_sizes(self._prefix)
            names = [name.removesuffix(BACKUP_SUFFIX) for name in sizes if name.endswith(BACKUP_SUFFIX)]
            present = [name for name in names if pattern.fullmatch(name) and f"{name}{METADATA_SUFFIX}" in sizes]
            self._metadata_cache = {name: self._metadata_cache.get(name) or self._read(name) for name in present}
        except ThemsError as error:
            raise OSError(0, error.detail.rstrip(".")) from error
        return {
            name: metadata
            for name, metadata in self._metadata_cache.items()
            if metadata.get("bytes") == sizes[f"{name}{BACKUP_SUFFIX}"]
        }

    def _read(self, name: str) -> dict[str, Any]:
        with self._objects.open_object(f"{name}{METADATA_SUFFIX}") as content, suppress(ValueError):
            metadata = json.loads(content.read())
            if isinstance(metadata, dict):
                return metadata
        return {}

    def write(self, name: str, stream: Stream, _pattern: re.Pattern[str]) -> None:
        """Encrypt and upload a backup, then its metadata."""
        recipient = self._keys()[0].to_public()
        try:
            self._objects.ensure_bucket()
            encrypted = HashingReader(_Piped(lambda end: pyrage.encrypt_io(stream, end, [recipient])))
            self._objects.write(f"{name}{BACKUP_SUFFIX}", encrypted)
        except ThemsError as error:
            raise stream.error or self.build_error(error.detail.rstrip(".")) from error
        self.write_metadata(name, stream.metadata | encrypted.size_and_checksum)

    def write_metadata(self, name: str, metadata: dict[str, Any]) -> None:
        """Upload a backup's metadata."""
        self._objects.write(f"{name}{METADATA_SUFFIX}", BytesIO(json.dumps(metadata, indent=2).encode()))
        self._metadata_cache.pop(name, None)

    @contextmanager
    def open_backup(self, name: str) -> Iterator[IO[bytes]]:
        """Yield the decrypted backup as a file. On exit, raise StepFailed if reading or decryption failed."""
        keys = self._keys()
        with self._objects.open_object(f"{name}{BACKUP_SUFFIX}") as content:
            piped = _Piped(lambda end: pyrage.decrypt_io(content, end, keys))
            with piped.file:
                yield piped.file
            if reason := piped.wait_for_error():
                raise StepFailed(
                    self.format_path(name), f"it cannot be read: {reason}.",
                    "Its key must be in database.cluster.backup.encryption_key_file, below any newer key.",
                    "backup-bucket",
                )  # fmt: skip

    def can_decrypt(self, name: str) -> bool:
        """Return whether one of the keys decrypts the start of a backup. Raise ThemsError if it cannot be read."""
        keys, plain = self._keys(), BytesIO()
        with self._objects.open_object(f"{name}{BACKUP_SUFFIX}") as content:
            start = content.read(PROBE_BYTES)
        with suppress(pyrage.DecryptError, OSError):  # also raised where `start` is cut off
            pyrage.decrypt_io(BytesIO(start), plain, keys)
        return plain.tell() > 0

    def remove(self, name: str) -> None:
        """Delete a backup and its metadata, unless Object Lock protects them."""
        for kind in (BACKUP_SUFFIX, METADATA_SUFFIX):  # an interruption leaves the small one for good
            self._objects.remove(f"{name}{kind}")

    def list_files(self, prefix: str, start: str) -> list[str]:
        """Return the keys below `prefix` that sort after `start`."""
        return self._objects.list_keys(prefix, start)

    def list_old_versions(self, path: str) -> list[str]:
        """Return the IDs of an object's noncurrent versions, oldest first."""
        return self._objects.list_old_versions(path)

    def read_file(self, path: str, version: str | None = None, /) -> bytes:
        """Return an object's content, decrypted if its name ends in .age. Raise ValueError if that fails."""
        with self._objects.open_object(path, version) as content:
            data = content.read()
        try:
            return pyrage.decrypt(data, self._keys()) if path.endswith(".age") else data
        except (pyrage.DecryptError, OSError) as error:
            raise ValueError(f"it cannot be decrypted ({' '.join(str(error).split())})") from error

    def write_file(self, path: str, content: IO[bytes]) -> None:
        """Upload an object as it is."""
        self._objects.write(path, content)

    def remove_files(self, prefix: str, end: str) -> None:
        """Delete all versions of the objects below `prefix` that sort before `end`, except under Object Lock."""
        self._objects.remove_range(prefix, end)

    def build_error(self, problem: str, remedy: str = "Check the object storage") -> StepFailed:
        """Return the error for an unusable bucket."""
        where = f"s3://{self._objects.bucket}"
        return StepFailed(where, f"{problem}.", f"{remedy}, and run the same command again.", "backup-bucket")

    def _keys(self) -> list[pyrage.x25519.Identity]:
        return read_identities(self._key_file)


def read_identities(key_file: Path) -> list[pyrage.x25519.Identity]:
    """Return the age identities in a key file. The first encrypts new backups; all are tried for decryption.

    Raise UsageError if the file has no valid identity.
    """
    message = f"expected an age key, a line that starts with {AGE_KEY_PREFIX}. Generate one with age-keygen."
    try:
        if words := [word for word in key_file.read_text().split() if word.startswith(AGE_KEY_PREFIX)]:
            return [pyrage.x25519.Identity.from_str(word) for word in words]
    except (pyrage.IdentityError, OSError, ValueError) as error:
        raise UsageError("unreadable-file", str(key_file), [message]) from error
    raise UsageError("unreadable-file", str(key_file), [message])


def encrypt_file(source: IO[bytes], target: IO[bytes], key_file: Path) -> None:
    """Encrypt a stream as a backup is. Raise UsageError if the key file is invalid, and OSError."""
    try:
        pyrage.encrypt_io(source, target, [read_identities(key_file)[0].to_public()])
    except pyrage.EncryptError as error:
        raise OSError(0, str(error)) from error


class _Piped:
    """The read end of a pipe that a function writes to. EOF is reported only if the function succeeded."""

    def __init__(self, write: Callable[[IO[bytes]], None]) -> None:
        read_end, write_end = os.pipe()
        self.file: IO[bytes] = os.fdopen(read_end, "rb")

        def work() -> None:
            with os.fdopen(write_end, "wb") as end:
                write(end)

        self._writing: Future[None] = run_detached(work)

    def read(self, size: int = -1, /) -> bytes:
        """Return up to `size` bytes, b"" at EOF. Raise OSError if the writer failed."""
        data = self.file.read(size)
        if not data and (reason := self.wait_for_error()):
            raise OSError(0, reason)
        return data

    def wait_for_error(self) -> str:
        """Wait for the writer and return its error message, or "" on success."""
        error = self._writing.exception()
        return " ".join(str(error).split()).rstrip(".") or type(error).__name__ if error else ""
