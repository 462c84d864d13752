"""Wiping the data directory, and restoring a backup to it."""

import json
import shutil
import sys
import time
from dataclasses import replace
from pathlib import Path
from uuid import uuid4

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.files import write_durably
from thems_vm.common.output import format_json
from thems_vm.common.process import ANY_CODE, run
from thems_vm.database.galera.backup import recover_gtid
from thems_vm.database.galera.scratch import run_long, use_scratch
from thems_vm.database.galera.settings import DATA, LAST_WIPE, METADATA_FILE, NIL_UUID, STATE, UUID, Settings
from thems_vm.database.galera.status import expect_stopped, read_last_wipe, read_state, show
from thems_vm.database.results import MemberStatus, Wipe

BINLOGS = Path("/var/lib/mysql-binlog")


def restore(settings: Settings, keep_uuid: bool) -> MemberStatus:
    """Restore the backup on stdin. The node must have no cluster data.

    The backup is first unpacked and checked in the scratch directory. The member can then bootstrap a cluster, but
    only with the uuid and seqno returned here. The uuid is new, because the cluster will use the GTIDs and seqnos after
    the backup a second time. With `keep_uuid`, the member can instead join the backup's cluster.
    """
    expect_stopped(settings)
    state = read_state()
    if state["uuid"] != NIL_UUID:
        raise PreconditionFailed(f"the node has data of cluster {state['uuid']}: restore to an empty node")
    with use_scratch() as folder:
        uuid, seqno, stopped = unpack(folder)
        expect_stopped(settings)
        remove_data()
        remove_binlogs()
        if stopped:
            for path in folder.iterdir():
                shutil.move(path, DATA / path.name)
        else:
            run_long(settings["backup"], "--move-back", f"--target-dir={folder}", f"--datadir={DATA}")
    run("chown", "--recursive", "mysql:mysql", str(DATA))
    if not keep_uuid:  # Percona counts the transactions of each uuid from 1
        uuid, gtid = str(uuid4()), recover_gtid(settings) if settings["flavour"] == "mariadb" else 0
        write_durably(LAST_WIPE, format_json(replace(read_last_wipe(), gtid=gtid)) + "\n")
    run("sync", "--file-system", str(DATA))
    # Write grastate.dat last: without it, the node counts as empty and the restore can be repeated.
    position = f"uuid:    {uuid}\nseqno:   {seqno}\n"
    write_durably(STATE, f"# GALERA saved state\nversion: 2.1\n{position}safe_to_bootstrap: 0\n")
    shutil.chown(STATE, "mysql", "mysql")
    return show(settings)


def unpack(folder: Path) -> tuple[str, int, bool]:
    """Unpack the backup on stdin into `folder`; return (uuid, seqno, whether it is a cold backup)."""
    if sys.stdin.isatty():
        raise PreconditionFailed("the backup is read from stdin, which is a terminal: redirect a file to it")
    try:
        run_long("tar", "--extract", "--gzip", "--preserve-permissions", "-C", str(folder), source=sys.stdin)
        metadata = json.loads((folder / METADATA_FILE).read_text())
        uuid, seqno, stopped = str(metadata["uuid"]), int(metadata["seqno"]), bool(metadata["stopped"])
    except (CommandFailed, OSError, ValueError, KeyError, TypeError) as error:
        raise PreconditionFailed(f"this is not a complete backup: {error!s}") from None
    if not UUID.fullmatch(uuid) or seqno < 0 or not (folder / "ibdata1").exists():
        raise PreconditionFailed(f"this is not a complete backup: it contains no database at {uuid}:{seqno}")
    (folder / METADATA_FILE).unlink()
    return uuid, seqno, stopped


def remove_data() -> None:
    for path in DATA.iterdir():
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()


def remove_binlogs() -> None:
    for path in BINLOGS.glob("binlog.*"):
        path.unlink()


def wipe(settings: Settings, uuid: str, seqno: int, copy: str) -> MemberStatus:
    """Wipe the data directory before backup `copy` is restored. The data must be at `uuid`:`seqno`."""
    expect_stopped(settings)
    now = show(settings)
    if now.uuid != NIL_UUID and (now.uuid, now.seqno) != (uuid, seqno):
        raise PreconditionFailed(f"its last transaction is {now.uuid}:{now.seqno}, not {uuid}:{seqno}")
    if BINLOGS.exists():
        run("thems-binlog", "flush", ok=ANY_CODE)  # if it fails, the other members and the backup have the data
        remove_binlogs()
    STATE.unlink(missing_ok=True)  # before the data, so that a partly wiped node counts as empty
    remove_data()
    run("sync", "--file-system", str(DATA))
    write_durably(LAST_WIPE, format_json(Wipe(copy, int(time.time()))) + "\n")
    return show(settings)
