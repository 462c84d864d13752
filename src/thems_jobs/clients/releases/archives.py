"""Archives of releases: made of all parts, named by the digest of their content, and kept in a folder and a bucket."""

from __future__ import annotations

import gzip
import hashlib
import io
import re
import tarfile
import tempfile
import time
from collections.abc import Collection, Iterable
from pathlib import Path
from typing import IO, TYPE_CHECKING, Protocol

from thems_jobs.errors import ThemsError

if TYPE_CHECKING:
    from thems_jobs.clients.s3 import Objects

COMPRESSION = 6  # of nine; more takes three times as long for two percent
COMPONENT_PATH = re.compile(r"wp-content/((?:plugins|themes)/[^/]+)/")
TRANSLATION = re.compile(
    r"wp-content/languages/((?:plugins|themes)/)?((.+?)-[a-z]{2,3}(?:_[A-Z]{2})?(?:_[a-z]+)?[-.][^/]*|[^/]+)$"
)
RETAINED = 5  # archives in the folder
RETAINED_IN_BUCKET = 20  # and in the bucket, besides those that the platform's record names
NEW, NEW_S = ".new-", 86400.0  # a file that is being written, and for how long at most
ARCHIVE_NAME = re.compile(r"([0-9a-f]{64})\.tar\.gz")


class Readable(Protocol):
    """Anything that bytes can be read from; b"" is the end."""

    def read(self, size: int = -1, /) -> bytes:
        """Return at most so many bytes."""


class Archives:
    """Where releases are kept. The folder is this machine's own, and may be lost; the bucket is for all."""

    def __init__(self, folder: Path, objects: Objects | None) -> None:
        self.folder, self._objects = folder, objects

    def build(self, files: Iterable[tuple[str, bytes]]) -> str:
        """Given files with their names, in order, put them into an archive; return its name.

        The same files always give the same name, which is the digest of the archive before it is compressed.
        """
        self.folder.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=self.folder, prefix=NEW, delete=False) as file:
            packed = gzip.GzipFile(filename="", fileobj=file, mode="wb", compresslevel=COMPRESSION, mtime=0)
            digested = _HashingWriter(packed)
            with packed, tarfile.TarFile(fileobj=digested, mode="w", format=tarfile.PAX_FORMAT) as archive:  # type: ignore[arg-type]  # it writes, and nothing else
                for name, data in files:
                    entry = tarfile.TarInfo(name)
                    entry.size = len(data)
                    archive.addfile(entry, io.BytesIO(data))
        release = digested.digest.hexdigest()
        Path(file.name).replace(self._path(release))
        return release

    def _path(self, release: str) -> Path:
        return self.folder / f"{release}.tar.gz"

    def is_cached(self, release: str) -> bool:
        """Return whether a release is in the folder."""
        return self._path(release).exists()

    def upload(self, release: str, needed: Collection[str] = ()) -> None:
        """Put a release into the bucket, unless it is there; remove old ones, but none that is `needed`."""
        if self._objects and self.is_cached(release) and not self._objects.list_sizes(release):
            self._objects.ensure_bucket()
            with self._path(release).open("rb") as file:
                self._objects.write(f"{release}.tar.gz", file)
        if self._objects:
            written_at = self._objects.list_modified_times()
            archives = sorted(
                filter(ARCHIVE_NAME.fullmatch, written_at), key=lambda name: written_at[name], reverse=True
            )
            for name in archives[RETAINED_IN_BUCKET:]:
                if name.partition(".")[0] not in (release, *needed):
                    self._objects.remove(name)
        old = sorted(self.folder.glob("*.tar.gz"), key=lambda path: path.stat().st_mtime, reverse=True)
        for path in old[RETAINED:]:
            path.unlink(missing_ok=True)
        for path in self.folder.glob(f"{NEW}*"):  # of a run that was killed
            if path.stat().st_mtime < time.time() - NEW_S:
                path.unlink(missing_ok=True)

    def open(self, release: str) -> IO[bytes] | None:
        """Return a release's archive, or None if neither the folder nor the bucket can give it now."""
        if not self.is_cached(release) and self._objects:
            try:
                with self._objects.open_object(f"{release}.tar.gz") as content:
                    self.cache_archive(release, content)
            except ThemsError:
                return None
        return self._path(release).open("rb") if self.is_cached(release) else None

    def read_components(self, release: str) -> dict[str, dict[str, bytes]]:
        """Return the files of a release by the key of their part, {} if its archive is not at hand."""
        found = dict[str, dict[str, bytes]]()
        archive = self.open(release) if release else None
        if archive:
            with archive, tarfile.open(fileobj=archive) as files:
                for entry in files:
                    key, name = _split_component_path(entry.name)
                    if file := files.extractfile(entry):
                        found.setdefault(key, {})[name] = file.read()
        return found

    def cache_archive(self, release: str, content: Readable) -> IO[bytes]:
        """Keep what is read from a release's archive in the folder, and return it, opened."""
        self.folder.mkdir(parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=self.folder, prefix=NEW, delete=False) as file:
            while data := content.read(1 << 20):
                file.write(data)
        Path(file.name).replace(self._path(release))
        return self._path(release).open("rb")


def _split_component_path(path: str) -> tuple[str, str]:
    """Given a file of a release, return the key of its part, and its name there."""
    if match := COMPONENT_PATH.match(path):
        return match[1], path[match.end() :]
    if match := TRANSLATION.match(path):
        return (f"languages/{match[1]}{match[3]}" if match[1] else "languages/wordpress"), match[2]
    ours = path.startswith("wp-content/mu-plugins/") or path in ("wp-config.php", ".release.json")
    return "thems-jobs" if ours else "wordpress", path


class _HashingWriter:
    """Passes on what is written, and has the digest of all of it."""

    def __init__(self, target: gzip.GzipFile) -> None:
        self._target, self._size, self.digest = target, 0, hashlib.sha256()

    def write(self, data: bytes) -> int:
        self.digest.update(data)
        self._size += len(data)
        return self._target.write(data)

    def tell(self) -> int:
        return self._size
