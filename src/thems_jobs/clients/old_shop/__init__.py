"""The sources of an import: the present server over SSH (`server`), or exported files (`archives` and `dump`)."""

from collections.abc import Collection, Iterator
from typing import Protocol

from thems_jobs.core.importing.old_shop import File


class Files(Protocol):
    """The old shop's files. Paths are relative to WordPress' directory."""

    def list_files(self, folder: str, deep: bool = True) -> Iterator[File]:
        """Yield the files in `folder`, which is "" or ends in a slash. Unless `deep`, so do its directories."""

    def read_files(self, paths: Collection[str]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """Yield (path, content in pieces) of those that exist, in any order. Read each before the next."""
