"""Synchronization of wp-content/uploads. Files go through a web server's mount, which chooses each one's bucket."""

import tarfile
import tempfile
from collections import deque
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import IO

from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.clients.old_shop import Files
from thems_jobs.core.importing.old_shop import UPLOADS, is_imported
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.core.shop.lockfile import summarize_changes
from thems_jobs.errors import StepFailed
from thems_jobs.ops.importing import checkpoints
from thems_jobs.ops.importing.checkpoints import Checkpoints

STORE = "/srv/shop/shared/store"  # the mount of thems-uploads
# tar writes a record at a time, and each write goes through FUSE. With its default of 10 KiB, it takes twice as long.
UNPACK = "tar --extract --touch --overwrite --no-same-owner --no-same-permissions --record-size=1M --read-full-records"
DELETE = "xargs --null --no-run-if-empty rm -f --"
FILES_AT_ONCE, BYTES_AT_ONCE, STREAMS = 50, 32 << 20, 4

Write = Callable[[str, "str | IO[bytes]"], None]  # runs a shell command in the uploads directory, with this input


def has_uploads(files: Files) -> bool:
    """Return whether there is a file to copy."""
    return any(map(is_imported, files.list_files(UPLOADS)))


def sync_uploads(files: Files, state: Checkpoints, write: Write, on_progress: Callable[[str], None]) -> int:
    """Copy new and changed uploads, and delete those that the old shop has deleted. Return how many were copied.

    Raise StepFailed if the temporary directory is full, and the errors of the three clients.
    """
    known = state.read(checkpoints.UPLOADS)
    listed = ((one.path, (f"{one.size} {one.stamp}", "")) for one in files.list_files(UPLOADS) if is_imported(one))
    wanted = {path: pair for path, pair in listed if known.pop(path, None) != pair}
    if known:
        write(DELETE, "".join(f"./{path.removeprefix(UPLOADS)}\0" for path in known))
        state.delete(checkpoints.UPLOADS, known)
    rules, done = {path for path in wanted if path.endswith("/.htaccess")}, 0
    for paths in (rules, wanted.keys() - rules):  # the rules decide which files are private
        for copied in _copy(files, paths, write):
            state.write(checkpoints.UPLOADS, {path: wanted[path] for path in copied})
            on_progress(f"Copying uploads: {(done := done + len(copied)):,} of {len(wanted):,}")
    return done


def check_media_library(database: ShopDatabase, prefix: str) -> list[str]:
    """Return a warning if the media library names files that were not copied, as when an archive was forgotten."""
    query = f"SELECT meta_value FROM {quote_name(f'{prefix}postmeta')} WHERE meta_key = '_wp_attached_file'"
    named = {name for (name,) in database.query(query) if name and not name.startswith("/") and "://" not in name}
    copied = Checkpoints(database).read(checkpoints.UPLOADS)
    missing = sorted(name for name in named if UPLOADS + name not in copied)
    warning = (
        f"The source, and so the copy, lacks {len(missing):,} of the {len(named):,} files in the media library: "
        f"{summarize_changes(missing)}. If you have left out an archive, add it and run import copy again."
    )
    return [warning] if missing else []


def _copy(files: Files, paths: Collection[str], write: Write) -> Iterator[list[str]]:
    """Copy files in several streams. Yield their paths once they are stored."""

    def send(batch: list[str], archive: IO[bytes]) -> list[str]:
        with archive:
            write(UNPACK, archive)
        return batch

    pending = deque[Future[list[str]]]()
    with ThreadPoolExecutor(STREAMS) as pool:
        for batch, archive in _pack(files.read_files(paths)):
            pending.append(pool.submit(send, batch, archive))
            if len(pending) > STREAMS:
                yield pending.popleft().result()
        yield from (one.result() for one in pending)


def _pack(files: Iterator[tuple[str, Iterator[bytes]]]) -> Iterator[tuple[list[str], IO[bytes]]]:
    """Yield (paths, temporary tar file) for a few files at a time."""
    while True:
        try:
            batch, file = list[str](), tempfile.TemporaryFile()  # noqa: SIM115 - the caller closes it
            with tarfile.open(fileobj=file, mode="w") as archive:
                for path, pieces in files:
                    _add(archive, path.removeprefix(UPLOADS), pieces)
                    batch.append(path)
                    if len(batch) >= FILES_AT_ONCE or file.tell() >= BYTES_AT_ONCE:
                        break
            file.seek(0)
        except OSError as error:
            detail, remedy = f"it cannot be written ({error.strerror}).", "Free some space there, or set TMPDIR."
            raise StepFailed(tempfile.gettempdir(), detail, remedy, "import-failed") from error
        if not batch:
            file.close()
            return
        yield batch, file


def _add(archive: tarfile.TarFile, name: str, pieces: Iterator[bytes]) -> None:
    with tempfile.SpooledTemporaryFile(4 << 20) as content:  # a log may have grown since it was listed
        for piece in pieces:
            content.write(piece)
        entry = tarfile.TarInfo(name)
        entry.size = content.tell()
        content.seek(0)
        archive.addfile(entry, content)
