"""The files of a component (core, plugin or theme), read from a local directory or an untrusted zip archive."""

import hashlib
import os
import re
import stat
import tempfile
import weakref
import zipfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath
from typing import IO

from thems_jobs.core.shop.lockfile import Locked
from thems_jobs.core.shop.manifest import CORE
from thems_jobs.errors import StepFailed, UsageError
from thems_jobs.resources import is_stray

Content = Mapping[str, bytes]  # by path within the component

SIZE_LIMIT = 1 << 30  # bytes, unpacked; WooCommerce has 120 MB
FILES_LIMIT = 100_000
HEADERS = 8192  # bytes that WordPress' get_file_data() searches for headers
HEADER_NAMES = (
    "Plugin Name", "Theme Name", "Template", "Version", "Requires at least", "Requires PHP", "Requires Plugins",
)  # fmt: skip
EXCLUDED_NAMES = {".git", ".svn", "node_modules", ".DS_Store"}
CORE_VERSIONS = {"version": "wp_version", "php": "required_php_version"}


class SpooledContent(Mapping[str, bytes]):
    """Like `dict(files)`, but in a temporary file: WordPress and WooCommerce alone would take 150 MB of memory.

    Raise StepFailed if it cannot be written.
    """

    def __init__(self, files: Iterable[tuple[str, bytes]]) -> None:
        self._spans = dict[str, tuple[int, int]]()  # size and offset
        with _spooling():
            self._file = tempfile.TemporaryFile()  # noqa: SIM115 - closed with this object
        weakref.finalize(self, _close_quietly, self._file)
        for name, data in files:
            self._spans[name] = len(data), self._file.tell()
            with _spooling():
                self._file.write(data)
                self._file.flush()

    def __getitem__(self, name: str) -> bytes:
        return os.pread(self._file.fileno(), *self._spans[name])

    def __iter__(self) -> Iterator[str]:
        return iter(self._spans)

    def __len__(self) -> int:
        return len(self._spans)


def _close_quietly(file: IO[bytes]) -> None:
    with suppress(OSError):  # after a failed write, closing tries it again
        file.close()


@contextmanager
def _spooling() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        detail = f"it cannot be written ({error.strerror or error})."
        raise StepFailed("the temporary directory", detail, "Free some space, or set TMPDIR.") from error


def read_folder(folder: Path, keep_stray: bool = False) -> Content:
    """Return a directory's files, without editor backups and the like; `keep_stray` is for a fresh git checkout.

    A PHP file counts as a directory with only that file. Raise UsageError if the directory is missing or contains
    symlinks, which would break once deployed.
    """
    if folder.suffix == ".php" and folder.is_file() and not folder.is_symlink():
        return {folder.name: folder.read_bytes()}
    if not folder.is_dir():
        raise UsageError("config-invalid", str(folder), ["there is no such folder."], "Nothing was changed.")
    return SpooledContent(_read_files(folder, keep_stray))


def _read_files(folder: Path, keep_stray: bool) -> Iterator[tuple[str, bytes]]:
    for path in sorted(folder.rglob("*")):
        name = path.relative_to(folder)
        if EXCLUDED_NAMES.isdisjoint(name.parts) and (keep_stray or not is_stray(name)):
            if path.is_symlink():
                raise UsageError("config-invalid", str(path), ["this is a symbolic link: replace it with the file."])
            if path.is_file():
                yield name.as_posix(), path.read_bytes()


def read_zip(path: Path, key: str, flat: bool = False) -> Content:
    """Return the files in a zip archive's single top-level directory, or at its root if `flat`.

    Raise StepFailed if the archive is corrupt or oversized, or contains symlinks or path traversal.
    """
    try:
        with zipfile.ZipFile(path) as archive:
            entries = [entry for entry in archive.infolist() if not entry.is_dir()]
            if sum(entry.file_size for entry in entries) > SIZE_LIMIT or len(entries) > FILES_LIMIT:
                raise _bad(key, "it exceeds the size or file count limit")
            return SpooledContent(_unpacked(archive, entries, key, 0 if flat else 1))
    except (zipfile.BadZipFile, OSError, RuntimeError, ValueError, EOFError) as error:
        raise _bad(key, f"it cannot be unpacked ({error})") from error


def _unpacked(
    archive: zipfile.ZipFile, entries: list[zipfile.ZipInfo], key: str, skipped: int
) -> Iterator[tuple[str, bytes]]:
    tops = {PurePosixPath(entry.filename).parts[0] for entry in entries}
    if skipped and len(tops) != 1:
        raise _bad(key, f"it has {len(tops)} top-level entries, expected one folder")
    for entry in entries:
        name = PurePosixPath(entry.filename.replace("\\", "/"))
        if name.is_absolute() or ".." in name.parts or len(name.parts) <= skipped:
            raise _bad(key, f"it has a file outside of its folder: {entry.filename!r}")
        if stat.S_ISLNK(entry.external_attr >> 16):
            raise _bad(key, f"it has a link: {entry.filename!r}")
        with archive.open(entry) as file:
            data = file.read(entry.file_size + 1)
        if len(data) != entry.file_size:
            raise _bad(key, f"{entry.filename!r} does not have its declared size")
        yield "/".join(name.parts[skipped:]), data


def _bad(key: str, reason: str) -> StepFailed:
    return StepFailed(key, f"its archive was not used: {reason}.", "Report this to the vendor.", "checksum-mismatch")


def compute_checksum(content: Content) -> str:
    """Return a SHA-256 checksum over all paths and contents."""
    total = hashlib.sha256()
    for name in sorted(content):
        data = content[name]
        total.update(f"{name}\0{len(data)}\0".encode() + data)
    return total.hexdigest()


def describe_component(key: str, content: Content, source: str, sha256: str = "") -> Locked:
    """Return a component's lock file entry, with the version and requirements from its file headers.

    Raise UsageError if the files are not WordPress core, a plugin or a theme.
    """
    sha256 = sha256 or compute_checksum(content)
    if key == CORE:
        text = content.get("wp-includes/version.php", b"").decode(errors="replace")
        matches = {name: re.search(rf"\${variable} = '([^']+)'", text) for name, variable in CORE_VERSIONS.items()}
        if matches["version"]:
            return Locked(matches["version"][1], source, sha256, php=matches["php"][1] if matches["php"] else "")
        raise UsageError("config-invalid", source, ["this is not WordPress: wp-includes/version.php is missing."])
    main = find_main_file(key, content)
    if not main:
        kind = "plugin" if key.startswith("plugins/") else "theme"
        raise UsageError("config-invalid", source, [f"this is not a {kind}: no file has the required headers."])
    headers = parse_headers(content[main])
    needs = tuple(slug.strip() for slug in headers.get("Requires Plugins", "").split(",") if slug.strip())
    return Locked(
        headers.get("Version", "0"), source, sha256, headers.get("Requires at least", ""),
        headers.get("Requires PHP", ""), needs,
    )  # fmt: skip


def find_main_file(key: str, content: Content) -> str:
    """Return the file with the headers of a plugin or theme, or "" if there is none."""
    if key.startswith("themes/"):
        return "style.css" if parse_headers(content.get("style.css", b"")).get("Theme Name") else ""
    named = [name for name in content if "/" not in name and name.endswith(".php")]
    named.sort(key=lambda name: (name != f"{key.partition('/')[2]}.php", name))
    return next((name for name in named if parse_headers(content[name]).get("Plugin Name")), "")


def parse_headers(data: bytes) -> dict[str, str]:
    """Parse a file's plugin or theme headers like WordPress' get_file_data()."""
    text = data[:HEADERS].decode(errors="replace").replace("\r", "\n")
    found = {name: re.search(rf"(?im)^(?:[ \t]*<\?php)?[ \t/*#@]*{name}:(.*)$", text) for name in HEADER_NAMES}
    return {name: re.sub(r"\s*(?:\*/|\?>).*", "", match[1]).strip() for name, match in found.items() if match}
