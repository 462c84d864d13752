"""What a program on a machine writes to its standard output, read as it comes."""

from __future__ import annotations

import hashlib
import json
import os
import selectors
import subprocess
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Protocol

from thems_jobs.errors import StepFailed, ThemsError, Transient, Unreachable

if TYPE_CHECKING:
    import threading
    from types import TracebackType

CHUNK = 1 << 20
TAIL = 1 << 16  # how many bytes of a machine's standard error to keep
POLL_S = 0.2  # how soon a cancel is noticed
EXIT_TIMEOUT_S = 10.0  # from the end of the program's output to its own end
BAD_USAGE, UNEXPECTED, CONNECTION = 2, 9, 255  # exit codes: the program's for arguments and states, and ssh's own


class Readable(Protocol):
    """Anything that bytes can be read from; b"" is the end."""

    def read(self, size: int = -1, /) -> bytes:
        """Return at most so many bytes."""


class Stream:
    """A member's data on its way. It comes to an end only if the copy is whole; `note` then says what it is."""

    def __init__(
        self, member: str, process: subprocess.Popen[bytes], cancelled: threading.Event, stalled_s: float
    ) -> None:
        """Given a program that has just been started, read its output until then; leaving the block ends it."""
        self._member, self._process, self._cancelled, self._stalled_s = member, process, cancelled, stalled_s
        self._began, self._said, self._size = time.monotonic(), b"", 0
        self._ready = selectors.DefaultSelector()
        for pipe in (process.stdout, process.stderr):
            if pipe is not None:
                self._ready.register(pipe, selectors.EVENT_READ)
        self.note: dict[str, Any] = {}
        self.error: ThemsError | None = None  # why it came to no end, for callers who see only that it broke off

    def __enter__(self) -> Stream:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ready.close()
        self._process.kill()
        self._process.__exit__(kind, error, trace)

    def read(self, size: int = CHUNK, /) -> bytes:
        """Return the next bytes, or b"" at the end of a whole copy.

        Raise EffectFailed, Transient or Unreachable if it is not whole, was cancelled, or makes no progress.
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
                last, mine = time.monotonic(), key.fileobj is self._process.stdout
                data = os.read(key.fd, size if mine else CHUNK)
                if not data:
                    self._ready.unregister(key.fileobj)
                elif mine:
                    self._size += len(data)
                    return data
                else:
                    self._said = (self._said + data)[-TAIL:]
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
        """Return b"" if the program ended well and left its note."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(EXIT_TIMEOUT_S)
        code, said = self._process.poll(), self._said.decode(errors="replace")
        told = _parse_last_json(said)
        if code != 0:
            raise _translate_exit(self._member, code, told, said)
        try:
            self.note = {
                "member": str(told["member"]), "uuid": str(told["uuid"]), "seqno": int(told["seqno"]),
                "stopped": bool(told["stopped"]), "version": str(told["version"]),
                "at": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}", "seconds": round(time.monotonic() - self._began, 1),
            }  # fmt: skip
        except (KeyError, TypeError, ValueError) as error:
            without = f"its backup came without its note: {said[-200:]!r}."
            raise StepFailed(self._member, without, "Check its log.", "backup-failed") from error
        return b""


class HashingReader:
    """Passes on what it reads; `measures` has the size and digest of all of it."""

    def __init__(self, source: Readable) -> None:
        self._source = source
        self._size, self._digest = 0, hashlib.sha256()

    def read(self, size: int = -1, /) -> bytes:
        """Return at most so many bytes."""
        data = self._source.read(size)
        self._size += len(data)
        self._digest.update(data)
        return data

    @property
    def size_and_checksum(self) -> dict[str, Any]:
        """What a copy's note says about its file."""
        return {"bytes": self._size, "sha256": self._digest.hexdigest()}


def _parse_last_json(said: str) -> dict[str, Any]:
    """Given standard error, return the last JSON object in it, or {} if there is none."""
    for line in reversed(said.splitlines()):
        with suppress(ValueError):
            told = json.loads(line)
            if isinstance(told, dict):
                return told
    return {}


def _translate_exit(
    member: str, code: int | None, told: dict[str, Any], said: str
) -> Transient | StepFailed | Unreachable:
    """Given the exit code of the program on the machine (None if it did not end), return the error."""
    words = " ".join(line for line in said.splitlines() if not line.startswith("{"))[-200:]
    detail = f"{told.get('error') or words.strip().rstrip('.') or f'its backup exited with {code}'}."
    if code == UNEXPECTED:
        return Transient(member, detail)
    if code == BAD_USAGE:
        detail = "its thems-galera cannot make such a backup: the machine was configured by an older version."
        return StepFailed(member, detail, "Update its configuration: thems-jobs provision.", "backup-failed")
    if code == CONNECTION:
        return Unreachable(member, f"the connection was lost while it was being copied: {detail}")
    remedy = "Check it (journalctl, SHOW PROCESSLIST), then run the same command again."
    return StepFailed(member, detail, remedy, "backup-failed")
