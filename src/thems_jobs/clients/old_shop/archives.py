"""Exported files of the old shop: a directory, tar or zip archives, an UpdraftPlus backup, or a .wpress file."""

import json
import os
import re
import stat
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import cached_property, partial
from pathlib import Path
from typing import Any

from thems_jobs.core.importing.old_shop import File
from thems_jobs.errors import UsageError

CHUNK = 1 << 20
DUMP = re.compile(r".*(\.sql(\.gz|\.zip)?|-db\.gz)")
ARCHIVE = re.compile(r".*\.(zip|wpress|tar|tgz|tar\.(gz|bz2|xz))")
UPDRAFT_ZIP = re.compile(r"backup_.*_[0-9a-f]{12}-(?:plugins|mu-plugins|themes|uploads|others)\d*\.zip")
# All-in-One WP Migration 7.105: the NUL-padded fields of an entry's header. Older versions have no CRC.
HEADER, NAME, SIZE, MTIME, FOLDER, CRC = (
    4377, slice(255), slice(255, 269), slice(269, 281), slice(281, 4369), slice(4369, 4377),
)  # fmt: skip
WPRESS_DUMP, WPRESS_PACKAGE = "wp-content/database.sql", "wp-content/package.json"
LINKED = re.compile(r"(.*/)?wp-content(/(uploads|plugins|themes))?")  # hosts often link these to another disk
DAMAGED = (OSError, EOFError, ValueError, RuntimeError, zlib.error, tarfile.TarError, zipfile.BadZipFile)

Entry = tuple[File, Callable[[], Iterator[bytes]]]  # by its name in the archive, and how to read it


def build_source_error(path: object, reason: str, remedy: str = "Export or download it again.") -> UsageError:
    """Return the error for an unusable file."""
    return UsageError("import-source", str(path), [f"{reason.rstrip('.')}."], remedy)


@contextmanager
def reading(path: object) -> Iterator[None]:
    """Translate the errors of a damaged file to UsageError."""
    try:
        yield
    except DAMAGED as error:
        reason = (error.strerror if isinstance(error, OSError) else "") or str(error) or "it is truncated"
        raise build_source_error(path, f"it cannot be read: {reason}") from error


class LocalFiles:
    """The files of one shop, in directories and archives. Members raise UsageError if one is damaged or unsafe."""

    def __init__(self, sources: Sequence[Path]) -> None:
        self._sources = sources

    @cached_property
    def _listed(self) -> tuple[dict[Path, str], list[File]]:
        """WordPress' directory within each source, and all files in it. A wp-config.php may be one level above."""
        roots, files = dict[Path, str](), list[File]()
        for source in self._sources:
            found = [file for file, _ in _walk(source)]
            for link in [one.path for one in found if one.size < 0 and LINKED.fullmatch(one.path)]:
                remedy = "Pack what it points to, for example with tar --dereference."
                raise build_source_error(source, f"{link} is a symbolic link, and its files are missing", remedy)
            above = (f"/{one.path}".partition("/wp-content/") for one in found)
            tops = {f"{top}/"[1:] for top, is_there, _ in above if is_there}
            if not tops:
                raise build_source_error(source, "it has no directory wp-content", "Name WordPress' files.")
            root = roots[source] = min(tops, key=lambda top: (top.count("/"), top))
            files += [one._replace(path=path) for one in found if (path := _place(one.path, root))]
        return roots, files

    def list_files(self, folder: str, deep: bool = True) -> Iterator[File]:
        """See `Files`."""
        found = (file for file in self._listed[1] if file.path.startswith(folder) and file.path[:3] != "../")
        if deep:
            return found
        tops = {}
        for file in found:
            name, slash, _ = file.path.removeprefix(folder).partition("/")
            tops[name] = File(f"{folder}{name}/", 0, 0) if slash else file
        return iter(tops.values())

    def read_files(self, paths: Collection[str]) -> Iterator[tuple[str, Iterator[bytes]]]:
        """See `Files`. Paths that start with ../ are in the directory above WordPress'."""
        left = set(paths) & {file.path for file in self._listed[1] if file.size >= 0}
        for source, root in self._listed[0].items():
            for file, read in _walk(source) if left else ():
                if (path := _place(file.path, root)) in left:
                    left.remove(path)
                    yield path, _guard(source, read())
                    if not left:
                        return

    def list_dumps(self) -> list[str]:
        """Return the SQL dumps in WordPress' directory and next to it, and that of a .wpress file."""
        paths = [file.path for file in self._listed[1]]
        if any(source.suffix == ".wpress" for source in self._sources):
            return [WPRESS_DUMP] if WPRESS_DUMP in paths else []
        dumps = [path for path in paths if DUMP.fullmatch(path) and not path.endswith(".zip")]
        return [path for path in dumps if "/" not in path.removeprefix("../")]

    def read_package(self) -> dict[str, Any]:
        """Return the package.json of a .wpress file; {} for other sources."""
        for source in [one for one in self._sources if one.suffix == ".wpress"]:
            with reading(source):
                package = dict(json.loads(b"".join(b"".join(data) for _, data in self.read_files([WPRESS_PACKAGE]))))
            if package.get("Encrypted") or (package.get("Compression") or {}).get("Enabled"):
                raise build_source_error(source, "it is encrypted or compressed", "Export it without these options.")
            return package
        return {}


def _place(name: str, root: str) -> str:
    """Return an entry's path below WordPress' directory, ../NAME next to that directory, or ""."""
    if name.startswith(root):
        return name.removeprefix(root)
    folder, _, last = name.rpartition("/")
    return f"../{last}" if folder in ("", root.rstrip("/").rpartition("/")[0]) else ""


def _guard(source: Path, pieces: Iterator[bytes]) -> Iterator[bytes]:
    with reading(source):
        yield from pieces


def _walk(source: Path) -> Iterator[Entry]:
    """Yield a source's entries. Refuse the whole source if one leads out of it."""
    walk = (
        _walk_folder if source.is_dir() else {".zip": _walk_zip, ".wpress": _walk_wpress}.get(source.suffix, _walk_tar)
    )
    within = "wp-content/" if source.suffix == ".wpress" or UPDRAFT_ZIP.fullmatch(source.name) else ""
    with reading(source):
        for file, read in walk(source):
            parts = [part for part in file.path.replace("\\", "/").split("/") if part != "."]
            if ".." in parts or not parts[0]:
                remedy = "Do not use this archive: no exporter writes such paths."
                raise build_source_error(source, f"its entry {file.path!r} leads out of the archive", remedy)
            path = within + "/".join(filter(None, parts))
            name = path.encode(errors="replace").decode()
            yield file._replace(path=name, size=file.size if name == path else -1), read


def read_pieces(open_file: Callable[[], Any]) -> Iterator[bytes]:
    """Yield the content of a file in pieces, and close it."""
    with open_file() as file:
        yield from iter(partial(file.read, CHUNK), b"")


def read_dump(path: Path) -> Iterator[bytes]:
    """Yield a dump in pieces. That of phpMyAdmin may be the only file in a zip archive. Raise one of DAMAGED."""
    if path.suffix != ".zip":
        yield from read_pieces(partial(path.open, "rb"))
        return
    for number, (_, read) in enumerate(_walk_zip(path)):
        if number:
            raise ValueError("it has several files; expected one SQL dump")
        yield from read()


def _walk_folder(source: Path) -> Iterator[Entry]:
    def fail(error: OSError) -> None:
        raise ValueError(f"{error.filename}: {error.strerror}")

    for folder, folders, names in os.walk(source, onerror=fail, followlinks=True):
        for path in [Path(folder, name) for name in sorted([*names, *folders])]:
            name = path.relative_to(source).as_posix()
            found = path.stat() if LINKED.fullmatch(name) and path.is_dir() else path.lstat()
            if not stat.S_ISDIR(found.st_mode):
                if path.name in folders:  # a link that is not followed
                    folders.remove(path.name)
                size = found.st_size if stat.S_ISREG(found.st_mode) else -1
                yield File(name, size, int(found.st_mtime)), partial(read_pieces, partial(path.open, "rb"))


def _walk_zip(source: Path) -> Iterator[Entry]:
    with zipfile.ZipFile(source) as archive:
        for entry in [one for one in archive.infolist() if not one.is_dir()]:
            size = -1 if stat.S_ISLNK(entry.external_attr >> 16) else entry.file_size
            name = entry.filename
            if not entry.flag_bits & 0x800:  # Unix tools write UTF-8 without this flag
                name = name.encode("cp437").decode(errors="surrogateescape")
            yield File(name, size, entry.CRC), partial(read_pieces, partial(archive.open, entry))


def _walk_tar(source: Path) -> Iterator[Entry]:
    with tarfile.open(source) as archive:
        while entry := archive.next():
            if not entry.isdir():
                file = File(entry.name, entry.size if entry.isreg() else -1, int(entry.mtime))
                yield file, partial(read_pieces, partial(archive.extractfile, entry))
            archive.members.clear()  # type: ignore[attr-defined]  # it would keep them all
        # tarfile takes a cut between two entries for the end. Reading on also verifies the CRC of a compressed one.
        if not sum(map(len, iter(partial(archive.fileobj.read, CHUNK), b""))):
            raise EOFError


def _walk_wpress(source: Path) -> Iterator[Entry]:
    def read(start: int, size: int, crc: bytes, name: str) -> Iterator[bytes]:
        found = 0
        for at in range(start, start + size, CHUNK):
            data = os.pread(file.fileno(), min(CHUNK, start + size - at), at)
            found = zlib.crc32(data, found)
            yield data
        if crc and int(crc, 16) != found:
            raise ValueError(f"{name} has a wrong checksum")

    with source.open("rb") as file:
        while len(header := file.read(HEADER)) == HEADER:
            name, size, mtime, folder, crc = (header[part].rstrip(b"\0") for part in (NAME, SIZE, MTIME, FOLDER, CRC))
            if not name:
                return
            if not (size.isdigit() and mtime.isdigit()):
                raise ValueError("an entry has an invalid header")
            path = os.fsdecode(folder + b"/" + name if folder else name)
            yield (
                File(path, int(size), int(crc or b"0", 16) or int(mtime)),
                partial(read, file.tell(), int(size), crc, path),
            )
            file.seek(int(size), os.SEEK_CUR)
        raise EOFError
