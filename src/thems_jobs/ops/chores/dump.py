"""SQL dumps of the shop's database."""

import gzip
import os
import subprocess
import tempfile
from collections.abc import Callable, Iterable
from contextlib import nullcontext
from pathlib import Path

from thems_jobs.errors import StepFailed, UsageError

CHUNK_BYTES = 1 << 16
END = b"\n-- Dump completed"  # begins the last line of a whole dump
# One snapshot, without locks. The dump has no LOCK TABLES, which Percona refuses, and no transaction per table, which
# could exceed Galera's largest write set.
OPTIONS = (
    "--single-transaction", "--quick", "--skip-lock-tables", "--skip-add-locks", "--skip-disable-keys",
    "--skip-no-autocommit", "--no-tablespaces", "--routines", "--events", "--hex-blob", "--max-allowed-packet=1G",
    "--default-character-set=utf8mb4",
)  # fmt: skip
PROGRAMS = {"mariadb": ("mariadb-dump",), "percona": ("mysqldump", "--set-gtid-purged=OFF")}

Write = Callable[[bytes], object]
Start = Callable[[], "subprocess.Popen[bytes]"]


def build_dump_command(flavour: str, database: str) -> list[str]:
    """Return the command that writes a dump to standard output, for root on a member."""
    return [*PROGRAMS[flavour], *OPTIONS, database]


def stream_dump(name: str, start: Start, write: Write) -> int:
    """Pass the dump from the member `name` to `write`. Return its size in bytes. Raise StepFailed if it is cut."""
    size, tail = 0, b""
    with start() as process:
        assert process.stdout  # noqa: S101 - it is a pipe
        try:
            while chunk := process.stdout.read(CHUNK_BYTES):
                write(chunk)
                size, tail = size + len(chunk), (tail + chunk)[-100:]
            error = process.communicate()[1].decode(errors="replace").strip()
        finally:
            process.kill()
    if process.returncode or END not in tail:
        detail = f"the dump broke off after {size} bytes: {error[-300:] or 'its last line is missing'}"
        raise StepFailed(name, detail, "A schema change or a failover ends a dump. Run the same command again.")
    return size


def write_pieces(pieces: Iterable[bytes], write: Write) -> int:
    """Pass the pieces of a dump to `write`. Return its size in bytes."""
    size = 0
    for piece in pieces:
        write(piece)
        size += len(piece)
    return size


def save_dump(stream: Callable[[Write], int], file: Path) -> int:
    """Let `stream` write the dump to a new file with mode 0600, compressed if it ends in .gz. Return its size.

    The file exists only once it is whole. Raise like `stream`, or UsageError if it cannot be written.
    """
    try:
        with tempfile.NamedTemporaryFile(dir=file.parent, prefix=f".{file.name}.", suffix=".partial") as partial:
            is_packed = file.suffix == ".gz"
            with gzip.GzipFile("", "wb", 3, partial) if is_packed else nullcontext(partial) as target:
                size = stream(target.write)
            partial.flush()
            os.fsync(partial.fileno())
            os.link(partial.name, file)  # unlike a rename, it replaces no file
    except OSError as error:
        raise UsageError("usage", str(file), [f"it cannot be written ({error.strerror})."]) from error
    return size
