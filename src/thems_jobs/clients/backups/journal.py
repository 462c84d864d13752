"""Small files that complete the backups: the release history, what restores carried over, and the tamper baseline.

They are never changed or deleted. Their names are PREFIX/KIND/YEAR/TIME_LABEL.json.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from io import BytesIO
from typing import TYPE_CHECKING, TypeVar

from thems_jobs.errors import StepFailed

if TYPE_CHECKING:
    from thems_jobs.clients.backups import BackupStorage

RELEASES, RESTORES, TAMPER = "releases", "restores", "tamper"
NAME = re.compile(r"(\d{8}T\d{6}\.\d{6}Z)_([\w-]+)\.json", re.ASCII)

T = TypeVar("T")


@dataclass(frozen=True)
class Entry:
    """One file, written at `at` (Unix time)."""

    at: float
    label: str
    path: str


class Journal:
    """The journal of one database tier. Every method raises ThemsError if the storage cannot be used."""

    def __init__(self, storage: BackupStorage, prefix: str) -> None:
        self._storage, self._prefix = storage, prefix

    def append(self, kind: str, at: float, label: str, text: str) -> None:
        """Add an entry."""
        moment = datetime.fromtimestamp(at, UTC)
        path = f"{self._prefix}{kind}/{moment:%Y/%Y%m%dT%H%M%S.%fZ}_{label}.json"
        self._storage.write_file(path, BytesIO(text.encode()))

    def list_entries(self, kind: str) -> list[Entry]:
        """Return the entries of one kind, oldest first."""
        paths = (path for path in self._storage.list_files(self._prefix, "") if f"/{kind}/" in path)
        names = ((NAME.fullmatch(path.rpartition("/")[2]), path) for path in sorted(paths))
        return [Entry(datetime.fromisoformat(name[1]).timestamp(), name[2], path) for name, path in names if name]

    def read(self, entry: Entry, parse: Callable[[str], T]) -> T:
        """Return an entry's content. Raise StepFailed if `parse` raises ValueError."""
        try:
            return parse(self._storage.read_file(entry.path).decode())
        except ValueError as error:
            remedy = "Remove it from the backups' storage, and run the same command again."
            raise StepFailed(entry.path, f"it is damaged: {error}.", remedy, "backup-unreadable") from error
