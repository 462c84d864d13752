"""Release archives: built from components, named by content checksum, and stored in a local cache and a bucket."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import re
import tarfile
import tempfile
import time
import zlib
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

from thems_jobs.errors import DISK_FULL_ERRNOS, StepFailed, ThemsError

if TYPE_CHECKING:
    from thems_jobs.clients import Readable
    from thems_jobs.clients.s3 import Objects

COMPRESSION = 6  # gzip level; higher levels take three times as long and save 2 %
COMPONENT_PATH = re.compile(r"wp-content/((?:plugins|themes)/[^/]+)/")
LANGUAGES, SETTINGS = "wp-content/languages/", ".release.json"
RETAINED, RETAINED_IN_BUCKET = 5, 20  # in the local cache and the bucket, besides those that are needed
NEW, NEW_S = ".new-", 86400.0  # prefix of temporary files, and the age at which they are deleted
ARCHIVE_NAME = re.compile(r"([0-9a-f]{64})\.tar\.gz")


class Archives:
    """Release storage: a disposable cache directory on the control node, and an optional shared bucket."""

    def __init__(self, folder: Path, objects: Objects | None) -> None:
        self.folder, self._objects = folder, objects

    def build(self, files: Iterable[tuple[str, bytes]]) -> str:
        """Build an archive from (path, content) pairs in order, and return the release ID.

        The ID is the SHA-256 checksum of the uncompressed archive, so the same files always give the same ID.
        """
        with self._create_file() as file:
            packed = gzip.GzipFile(filename="", fileobj=file, mode="wb", compresslevel=COMPRESSION, mtime=0)
            digested = _HashingWriter(packed)
            archive = tarfile.TarFile(fileobj=digested, mode="w", format=tarfile.PAX_FORMAT)  # type: ignore[arg-type]
            with packed, archive:
                for name, data in files:
                    entry = tarfile.TarInfo(name)
                    entry.size = len(data)
                    archive.addfile(entry, io.BytesIO(data))
        release = digested.digest.hexdigest()
        Path(file.name).replace(self._path(release))
        return release

    @contextmanager
    def _create_file(self) -> Iterator[IO[bytes]]:
        """Yield a temporary file in the cache. If the disk is full, delete it and raise StepFailed."""
        name = ""
        try:
            self.folder.mkdir(parents=True, exist_ok=True)
            with tempfile.NamedTemporaryFile(dir=self.folder, prefix=NEW, delete=False) as file:
                name = file.name
                yield file
                file.flush()
                os.fsync(file.fileno())
        except OSError as error:
            if error.errno not in DISK_FULL_ERRNOS:
                raise
            if name:
                Path(name).unlink()
            raise StepFailed(str(self.folder), "its disk is full.", "Free some space, and run this again.") from error

    def _path(self, release: str) -> Path:
        return self.folder / f"{release}.tar.gz"

    def is_cached(self, release: str) -> bool:
        """Return whether a release is in the local cache."""
        return self._path(release).exists()

    def upload(self, release: str, needed: Collection[str] | None = ()) -> None:
        """Upload a release unless the bucket has it, then prune old archives, except those in `needed` (None: all)."""
        if self._objects and self.is_cached(release) and not self._objects.list_sizes(release):
            self._objects.ensure_bucket()
            with self._path(release).open("rb") as file:
                self._objects.write(f"{release}.tar.gz", file)
        if needed is None:
            return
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
            if path.name.partition(".")[0] not in (release, *needed):
                path.unlink(missing_ok=True)
        for path in self.folder.glob(f"{NEW}*"):  # left by a killed run
            if path.stat().st_mtime < time.time() - NEW_S:
                path.unlink(missing_ok=True)

    def open(self, release: str) -> IO[bytes] | None:
        """Open a release's archive, downloading it if necessary. Return None if it is unavailable."""
        if not self.is_cached(release) and self._objects:
            try:
                with self._objects.open_object(f"{release}.tar.gz") as content:
                    self.cache_archive(release, content)
            except ThemsError:
                return None
        return self._path(release).open("rb") if self.is_cached(release) else None

    def read_components(self, release: str) -> dict[str, dict[str, bytes]]:
        """Return {component key: {path: content}} for a release; {} if its archive is unavailable.

        The key "languages" has all translations. The files that the site manifest adds belong to no component.
        """
        found = dict[str, dict[str, bytes]]()
        archive = self.open(release) if release else None
        if archive:
            with archive, tarfile.open(fileobj=archive) as files:
                for entry in files:
                    key, name = _split_component_path(entry.name)
                    if file := files.extractfile(entry):
                        found.setdefault(key, {})[name] = file.read()
        added = tuple(
            f"{path}/" for path in json.loads(found.get("thems-jobs", {}).get(SETTINGS, b"{}")).get("added", ())
        )
        core = {name: data for name, data in found.get("wordpress", {}).items() if not f"{name}/".startswith(added)}
        return found | {"wordpress": core} if core else found

    def cache_archive(self, release: str, content: Readable) -> None:
        """Save a release's archive in the local cache, unless it has another checksum, as after a broken transfer."""
        with self._create_file() as file:
            while data := content.read(1 << 20):
                file.write(data)
        with Path(file.name).open("rb") as archive:
            is_intact = _has_checksum(archive, release)
        if is_intact:
            Path(file.name).replace(self._path(release))
        else:
            Path(file.name).unlink()


def _has_checksum(archive: IO[bytes], release: str) -> bool:
    with suppress(OSError, EOFError, zlib.error), gzip.GzipFile(fileobj=archive) as content:
        return hashlib.file_digest(content, "sha256").hexdigest() == release
    return False


def read_release_settings(release: str, archive: IO[bytes]) -> dict[str, Any]:
    """Return a release's .release.json. Raise StepFailed unless the archive has the release's checksum."""
    if not _has_checksum(archive, release):
        remedy = "Rebuild it: thems-jobs wordpress-update --force"
        raise StepFailed(f"release {release[:12]}", "its archive has another checksum.", remedy, "checksum-mismatch")
    archive.seek(0)
    with tarfile.open(fileobj=archive, mode="r|gz") as files:
        file = next((files.extractfile(entry) for entry in files if entry.name == SETTINGS), None)
        return dict(json.load(file)) if file else {}


def _split_component_path(path: str) -> tuple[str, str]:
    """Split a path in a release into (component key, path within the component)."""
    if match := COMPONENT_PATH.match(path):
        return match[1], path[match.end() :]
    if path.startswith(LANGUAGES):
        return "languages", path.removeprefix(LANGUAGES)
    is_bundled = path.startswith("wp-content/mu-plugins/") or path in ("wp-config.php", "wp-content/db.php", SETTINGS)
    return "thems-jobs" if is_bundled else "wordpress", path


class _HashingWriter:
    """A writer that computes the SHA-256 checksum of the data passing through it."""

    def __init__(self, target: gzip.GzipFile) -> None:
        self._target, self._size, self.digest = target, 0, hashlib.sha256()

    def write(self, data: bytes) -> int:
        self.digest.update(data)
        self._size += len(data)
        return self._target.write(data)

    def tell(self) -> int:
        return self._size
