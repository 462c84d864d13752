"""Streaming of a backup from the standard output of `thems-galera backup`."""

from __future__ import annotations

import hashlib
import json
import os
import selectors
import subprocess
import time
from contextlib import suppress
from dataclasses import asdict
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

from thems_jobs.errors import StepFailed, ThemsError, Transient, Unreachable
from thems_jobs.results import parse_result
from thems_vm.common.errors import PRECONDITION
from thems_vm.database.results import BackupMetadata

if TYPE_CHECKING:
    import threading
    from collections.abc import Mapping
    from types import TracebackType

    from thems_jobs.clients import Readable

CHUNK = 1 << 20
TAIL = 1 << 16  # trailing bytes of standard error to keep
POLL_S = 0.2  # how often to check for cancellation
EXIT_TIMEOUT_S = 10.0  # from EOF until the process must exit
CONNECTION = 255  # ssh's own exit code


class Stream:
    """A member's backup stream. EOF is reported only for a complete backup; `metadata` is set then."""

    def __init__(
        self,
        member: str,
        process: subprocess.Popen[bytes],
        cancelled: threading.Event,
        stalled_s: float,
        more: Mapping[str, Any],
    ) -> None:
        """Read from a process that has just started. Leaving the `with` block kills it. `more` is more metadata."""
        self._more = more
        self._member, self._process, self._cancelled, self._stalled_s = member, process, cancelled, stalled_s
        self._began, self._stderr, self._size = time.monotonic(), b"", 0
        self._ready = selectors.DefaultSelector()
        for pipe in (process.stdout, process.stderr):
            if pipe is not None:
                self._ready.register(pipe, selectors.EVENT_READ)
        self.metadata: dict[str, Any] = {}
        self.error: ThemsError | None = None  # the cause, for callers that only see a broken stream

    def __enter__(self) -> Stream:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ready.close()
        self._process.kill()
        self._process.__exit__(kind, error, trace)

    def read(self, size: int = CHUNK, /) -> bytes:
        """Return the next bytes, or b"" at the end of a complete backup.

        Raise StepFailed, Transient or Unreachable if the backup fails, is cancelled or stalls.
        """
        try:
            return self._next(size if size > 0 else CHUNK) or self._end()
        except ThemsError as error:
            self.error = error
            raise

    def _next(self, size: int) -> bytes:
        last = time.monotonic()
        while self._ready.get_map():
            for key, _ in self._ready.select(POLL_S):
                last, is_stdout = time.monotonic(), key.fileobj is self._process.stdout
                data = os.read(key.fd, size if is_stdout else CHUNK)
                if not data:
                    self._ready.unregister(key.fileobj)
                elif is_stdout:
                    self._size += len(data)
                    return data
                else:
                    self._stderr = (self._stderr + data)[-TAIL:]
            if self._cancelled.is_set():
                cancelled = "its backup was cancelled."
                raise StepFailed(self._member, cancelled, "Run the command again.", "backup-failed")
            if time.monotonic() - last > self._stalled_s:
                raise StepFailed(
                    self._member, f"its backup made no progress for {self._stalled_s:g} s, after "
                    f"{self._size >> 20} MiB.",
                    "See what its database is waiting for (SHOW PROCESSLIST), then run the same command again.",
                    "backup-failed",
                )  # fmt: skip
        return b""

    def _end(self) -> bytes:
        """Parse the metadata and return b"". Raise if the process failed or printed no metadata."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_TIMEOUT_S)
        code, stderr = self._process.poll(), self._stderr.decode(errors="replace")
        result = _parse_last_json(stderr)
        if code != 0:
            raise _translate_exit(self._member, code, result, stderr)
        try:
            found = asdict(parse_result(BackupMetadata, result))
            self.metadata = {key: value for key, value in found.items() if value is not None} | {
                "at": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}", "seconds": round(time.monotonic() - self._began, 1),
            }  # fmt: skip
            self.metadata |= self._more
        except (KeyError, TypeError, ValueError) as error:
            detail = f"its backup ended without metadata: {stderr[-200:]!r}."
            raise StepFailed(self._member, detail, "Check its log.", "backup-failed") from error
        return b""


class HashingReader:
    """A reader that computes the size and SHA-256 checksum of the data passing through it."""

    def __init__(self, source: Readable) -> None:
        self._source = source
        self._size, self._digest = 0, hashlib.sha256()

    def read(self, size: int = -1, /) -> bytes:
        """Return up to `size` bytes."""
        data = self._source.read(size)
        self._size += len(data)
        self._digest.update(data)
        return data

    @property
    def size_and_checksum(self) -> dict[str, Any]:
        """The metadata fields `bytes` and `sha256` for the data read so far."""
        return {"bytes": self._size, "sha256": self._digest.hexdigest()}


def _parse_last_json(stderr: str) -> dict[str, Any]:
    """Return the last JSON object in the standard error output, or {} if there is none."""
    for line in reversed(stderr.splitlines()):
        with suppress(ValueError):
            result = json.loads(line)
            if isinstance(result, dict):
                return result
    return {}


def _translate_exit(
    member: str, code: int | None, result: dict[str, Any], stderr: str
) -> Transient | StepFailed | Unreachable:
    """Return the error for an exit code of thems-galera (None: it did not exit)."""
    words = " ".join(line for line in stderr.splitlines() if not line.startswith("{"))[-200:]
    detail = f"{result.get('error') or words.strip().rstrip('.') or f'its backup exited with {code}'}."
    if code == PRECONDITION:
        return Transient(member, detail)
    if code == CONNECTION:
        return Unreachable(member, f"the connection was lost during the backup: {detail}")
    remedy = "Check it (journalctl, SHOW PROCESSLIST), then run the same command again."
    return StepFailed(member, detail, remedy, "backup-failed")
