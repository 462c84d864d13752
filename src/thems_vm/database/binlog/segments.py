"""Cutting the binlog into segments, and the spool in which they wait."""

import gzip
import mmap
import os
import re
import shutil
import time
import uuid
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from thems_vm.common.errors import CommandFailed
from thems_vm.common.files import move_durably, read_json, write_durably
from thems_vm.common.locks import hold_lock
from thems_vm.common.output import format_json
from thems_vm.common.process import ANY_CODE, run
from thems_vm.common.systemd import log_error
from thems_vm.database.binlog.events import HEADER, IN_USE_AT, MAGIC, SEGMENT_BYTES, Transaction, identify, scan

SPOOL_RATIO, FREE_RATIO = 0.1, 0.05  # of the disk: the most for the spool, and the least that stays free
SPOOL_S = 2 * 86400  # how long a segment waits for the control node
NIL_UUID = str(uuid.UUID(int=0))

Settings = dict[str, Any]  # see binlog.json.j2


@dataclass(frozen=True)
class Cursor:
    """How far the binlog has been cut."""

    file: str = ""
    identity: str = ""  # of the file: after an SST, the names are used again
    offset: int = 0
    uuid: str = ""  # of the cluster
    last: int = -1  # GTID sequence number of the last transaction; -1: none yet
    linked: bool = False  # the server has not restarted since, so the next transaction follows it


def list_files(settings: Settings) -> list[Path]:
    """Return the binlog files, oldest first."""
    files = Path(settings["binlogs"]).glob("binlog.[0-9]*[0-9]")
    return sorted(files, key=lambda path: int(path.suffix[1:]))


def read_cluster_uuid(settings: Settings) -> str:
    """Return the UUID in grastate.dat; "" if there is none, as during an SST or a schema change."""
    with suppress(FileNotFoundError):
        found = re.search(r"(?m)^uuid:\s*([0-9a-f-]{36})", Path(settings["grastate"]).read_text())
        return found[1] if found and found[1] != NIL_UUID else ""
    return ""


def query_status(settings: Settings) -> dict[str, str]:
    """Return the wsrep status and log_bin; {} if the server does not respond."""
    query = "SHOW GLOBAL STATUS LIKE 'wsrep_%'; SHOW GLOBAL VARIABLES LIKE 'log_bin'"
    with suppress(CommandFailed):
        output = run(settings["client"], "--batch", "--skip-column-names", "-e", query, ok=ANY_CODE, timeout_s=2)
        return dict(line.split("\t", 1) for line in output.splitlines() if "\t" in line)
    return {}


def is_caught_up(status: dict[str, str], cluster: str) -> bool:
    """Return whether the binlog has every transaction that the cluster has committed."""
    wanted = {"wsrep_cluster_status": "Primary", "wsrep_local_state": "4", "wsrep_local_recv_queue": "0"}
    return (wanted | {"wsrep_cluster_state_uuid": cluster, "log_bin": "ON"}).items() <= status.items()


def cut(settings: Settings, status: dict[str, str], now: float) -> None:
    """Move all new transactions to the spool. `status` was queried at `now` (Unix time)."""
    state = Path(settings["state"])
    with hold_lock(state / "lock"):
        cursor, is_finished = read_cursor(state), False
        while not is_finished:
            before = cursor
            cursor, is_finished = cut_once(settings, cursor, status, now)
            if cursor != before:
                write_durably(state / "cursor.json", format_json(cursor), 0o600)


def cut_once(settings: Settings, cursor: Cursor, status: dict[str, str], now: float) -> tuple[Cursor, bool]:
    """Write at most one segment. Return the new cursor, and whether it is at the end of the binlog."""
    files = {path.name: (path, identity) for path in list_files(settings) if (identity := identify(path))}
    cluster = cursor.uuid if cursor.linked else read_cluster_uuid(settings)
    if files and (cursor.file not in files or files[cursor.file][1] != cursor.identity):
        path, identity = next(iter(files.values()))  # the files are new, replaced or purged
        return Cursor(path.name, identity, len(MAGIC)), False
    if not files or not cluster:
        return cursor, True
    cursor = cursor if cluster == cursor.uuid else replace(cursor, uuid=cluster, last=-1)
    later = list(files.values())[list(files).index(cursor.file) + 1 :]
    with files[cursor.file][0].open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
        os.fsync(file.fileno())  # never archive what a power cut could still undo
        found, offset, rotated = scan(data, cursor.offset, cluster)
        own = [one for one in found if one.number is not None]
        is_read = offset - cursor.offset < SEGMENT_BYTES
        is_current = is_read and not later and is_caught_up(status, cluster)
        if own or (is_current and cursor.last >= 0):
            after = cursor.last if cursor.linked or not own else (own[0].number or 0) - 1
            cursor = replace(cursor, last=own[-1].number or 0, linked=True) if own else cursor
            until = now if is_current else max(one.at for one in own)
            write_segment(settings, format_name(settings, until, cluster, after, cursor.last), data, own)
    if is_read and later:  # without a rotation, the server has restarted
        path, identity = later[0]
        following = int(path.suffix[1:]) == int(cursor.file.rpartition(".")[2]) + 1
        linked = cursor.linked and rotated and following
        return replace(cursor, file=path.name, identity=identity, offset=len(MAGIC), linked=linked), False
    return replace(cursor, offset=offset), is_read


def format_name(settings: Settings, until: float, cluster: str, after: int, last: int) -> str:
    return f"{format_time(until)}_{cluster}_{after}_{last}_{settings['name']}.binlog.gz"


def format_time(at: float) -> str:
    return time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(at))


def write_segment(settings: Settings, name: str, data: mmap.mmap, transactions: list[Transaction]) -> None:
    """Write the file's format description and these transactions to the spool. gzip's header repeats the name."""
    state, recipient = Path(settings["state"]), settings["recipient"]
    start = bytearray(data[: len(MAGIC) + HEADER.unpack_from(data, len(MAGIC))[2]])
    start[IN_USE_AT] &= ~1
    plain, sealed = state / "segment.tmp", state / "segment.age.tmp"
    with plain.open("wb") as file, gzip.GzipFile(name, "wb", 3, file) as packed, memoryview(data) as view:
        packed.write(start)
        for one in transactions:
            packed.write(view[one.start : one.end])
    if recipient:
        run("age", "--recipient", recipient, "--output", sealed, plain, timeout_s=None)
        plain.unlink()
    move_durably(sealed if recipient else plain, state / "spool" / f"{name}{'.age' if recipient else ''}")


def read_cursor(state: Path) -> Cursor:
    with suppress(ValueError, TypeError):
        return Cursor(**read_json(state / "cursor.json"))
    return Cursor()


def list_spool(settings: Settings) -> list[Path]:
    """Return the segments in the spool, oldest first."""
    return sorted(Path(settings["state"], "spool").iterdir())


def limit_spool(settings: Settings) -> None:
    """Delete the oldest segments while they endanger the disk. The shop matters more, and the gap raises an alert."""
    disk, sizes = shutil.disk_usage(settings["state"]), dict[Path, int]()
    oldest = "" if settings["upload"] else format_time(time.time() - SPOOL_S)
    for path in list_spool(settings):
        with suppress(FileNotFoundError):
            if path.name < oldest:
                path.unlink()
            sizes[path] = path.stat().st_blocks * 512
    excess = max(sum(sizes.values()) - disk.total * SPOOL_RATIO, disk.total * FREE_RATIO - disk.free)
    for path, size in sizes.items():
        if excess <= 0:
            return
        path.unlink(missing_ok=True)
        excess -= size
        log_error(f"The disk is short of space: {path.name} was deleted, archived or not.")
