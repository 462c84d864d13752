"""Copies in a bucket: NAME.tar.gz.age, sealed before they leave this machine, with NAME.json beside them.

A copy counts once its note is there. With the key file, `age --decrypt` opens one by hand.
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


class Bucket:
    """A bucket that keeps the copies of one tier, and perhaps other things."""

    def __init__(self, objects: Objects, prefix: str, key_file: Path) -> None:
        """Given how its names begin, and the file with the key, ask for nothing yet."""
        self._objects, self._prefix, self._key_file = objects, prefix, key_file
        self._known: dict[str, dict[str, Any]] = {}  # notes that were read before

    def format_path(self, name: str) -> str:
        """Return where a copy is, as people write it."""
        return f"s3://{self._objects.bucket}/{name}{BACKUP_SUFFIX}"

    def find_problem(self) -> str:
        """Return why copies cannot be kept here, or ""; looking for them tells more."""
        return ""

    def get_free_bytes(self) -> int | None:
        """Return None: S3 does not tell. The disks of a store of ours do."""
        return None

    def list_metadata(self, ours: re.Pattern[str]) -> dict[str, dict[str, Any]]:
        """Return the notes of all whole copies with such names, by name. Raise OSError if the store does not answer."""
        try:
            sizes = self._objects.list_sizes(self._prefix)
            names = [name.removesuffix(BACKUP_SUFFIX) for name in sizes if name.endswith(BACKUP_SUFFIX)]
            there = [name for name in names if ours.fullmatch(name) and f"{name}{METADATA_SUFFIX}" in sizes]
            self._known = {name: self._known.get(name) or self._read(name) for name in there}
        except ThemsError as error:
            raise OSError(0, error.detail.rstrip(".")) from error
        return {
            name: note for name, note in self._known.items() if note.get("bytes") == sizes[f"{name}{BACKUP_SUFFIX}"]
        }

    def _read(self, name: str) -> dict[str, Any]:
        with self._objects.open_object(f"{name}{METADATA_SUFFIX}") as content, suppress(ValueError):
            note = json.loads(content.read())
            if isinstance(note, dict):
                return note
        return {}

    def write(self, name: str, stream: Stream, _ours: re.Pattern[str]) -> None:
        """Write a copy and its note."""
        recipient = self._keys()[0].to_public()
        try:
            self._objects.ensure_bucket()
            sealed = HashingReader(_Piped(lambda end: pyrage.encrypt_io(stream, end, [recipient])))
            self._objects.write(f"{name}{BACKUP_SUFFIX}", sealed)
        except ThemsError as error:
            raise stream.error or self.build_error(error.detail.rstrip(".")) from error
        self.write_metadata(name, stream.note | sealed.size_and_checksum)

    def write_metadata(self, name: str, note: dict[str, Any]) -> None:
        """Write a copy's note."""
        self._objects.write(f"{name}{METADATA_SUFFIX}", BytesIO(json.dumps(note, indent=2).encode()))
        self._known.pop(name, None)

    @contextmanager
    def open_backup(self, name: str) -> Iterator[IO[bytes]]:
        """Give a copy, opened, as a file. Raise EffectFailed at the end if it could not be read or opened."""
        keys = self._keys()
        with self._objects.open_object(f"{name}{BACKUP_SUFFIX}") as content:
            piped = _Piped(lambda end: pyrage.decrypt_io(content, end, keys))
            with piped.file:
                yield piped.file
            if why := piped.wait_for_error():
                raise StepFailed(
                    self.format_path(name), f"it cannot be read: {why}.",
                    "The key that it was sealed with must be in database.cluster.backup.key_file, below a newer one.",
                    "backup-bucket",
                )  # fmt: skip

    def remove(self, name: str) -> None:
        """Remove a copy with its note, unless the bucket has locked them."""
        for kind in (METADATA_SUFFIX, BACKUP_SUFFIX):
            self._objects.remove(f"{name}{kind}")

    def build_error(self, what: str, remedy: str = "See what is wrong with the object store") -> StepFailed:
        """Given why no copy can be kept here, return that as an error."""
        where = f"s3://{self._objects.bucket}"
        return StepFailed(where, f"{what}.", f"{remedy}, and run the same command again.", "backup-bucket")

    def _keys(self) -> list[pyrage.x25519.Identity]:
        """Return the keys in the key file: new copies are sealed with the first, old ones opened with whichever fits.

        Raise UsageError if there is none.
        """
        wrong = f"this is not the key of age, a line that begins with {AGE_KEY_PREFIX}: make one with age-keygen."
        words = [word for word in self._key_file.read_text().split() if word.startswith(AGE_KEY_PREFIX)]
        try:
            if words:
                return [pyrage.x25519.Identity.from_str(word) for word in words]
        except pyrage.IdentityError as error:
            raise UsageError("unreadable-file", str(self._key_file), [wrong]) from error
        raise UsageError("unreadable-file", str(self._key_file), [wrong])


class _Piped:
    """What a function writes into a pipe, read from its other end. The end comes only if the function ended well."""

    def __init__(self, write: Callable[[IO[bytes]], None]) -> None:
        read_end, write_end = os.pipe()
        self.file: IO[bytes] = os.fdopen(read_end, "rb")

        def work() -> None:
            with os.fdopen(write_end, "wb") as end:
                write(end)

        self._writing: Future[None] = run_detached(work)

    def read(self, size: int = -1, /) -> bytes:
        """Return at most so many bytes, b"" at the end. Raise OSError if there is less than there should be."""
        data = self.file.read(size)
        if not data and (why := self.wait_for_error()):
            raise OSError(0, why)
        return data

    def wait_for_error(self) -> str:
        """Wait until the function has ended, and return what went wrong, or ""."""
        error = self._writing.exception()
        return " ".join(str(error).split()).rstrip(".") or type(error).__name__ if error else ""
