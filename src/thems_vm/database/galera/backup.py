"""Hot and cold backups."""

import os
import re
import select
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

from thems_vm.common.errors import CommandFailed, PreconditionFailed
from thems_vm.common.output import format_json
from thems_vm.database.galera.scratch import run_long, use_scratch
from thems_vm.database.galera.settings import DATA, METADATA_FILE, NIL_UUID, QUERY_S, REPLAYED, SCRATCH, THEMS, Settings
from thems_vm.database.galera.status import expect_stopped, is_running, recover, show
from thems_vm.database.results import BackupMetadata

BACKUP_LOGIN = THEMS / "backup.cnf"
NODE_STATE_FILES = ("grastate.dat", "gvwstate.dat", "galera.cache", REPLAYED)  # per-node state, never backed up
UNLIST_S = 1.5  # for clustercheck to see a backup's session, and for the web servers to see clustercheck's answer


def backup(settings: Settings, stopped: bool, attended: bool) -> BackupMetadata:
    """Write a prepared backup to stdout as tar.gz, and return its metadata.

    A hot backup is consistent as of one point in time. A cold one (`stopped`) has the files as they are. With
    `attended`, abort when stdin closes: over SSH, that is the only sign that the caller has disconnected.
    """
    if sys.stdout.isatty():
        raise PreconditionFailed("the backup is written to stdout, which is a terminal: redirect it to a file")
    now = show(settings)
    if stopped:
        expect_stopped(settings)
        if now.uuid == NIL_UUID or now.seqno < 0:
            raise PreconditionFailed("the node has no cluster data")
    else:
        if not now.running or now.view == "none":
            raise PreconditionFailed("the node is not a healthy cluster member, so a hot backup is not possible")
        expect_free_space(now.data)
    with use_scratch() as folder:
        if attended:
            threading.Thread(target=exit_with_caller, daemon=True).start()
        with nullcontext(list[str]()) if stopped else open_backup_session(settings) as login:
            source = DATA if stopped else take_hot_backup(settings, login, folder / "data")
            uuid, seqno = (now.uuid, now.seqno) if stopped else read_backup_position(source)
            gtid = recover_gtid(settings) if stopped else read_gtid(source, uuid)
            metadata = BackupMetadata(settings["name"], uuid, seqno, now.version, stopped, gtid)
            (folder / METADATA_FILE).write_text(format_json(metadata) + "\n")
            write_archive(folder, source)
    if stopped and is_running(settings):
        raise CommandFailed("the database was started during the cold backup")
    return metadata


def expect_free_space(needed: int) -> None:
    """Raise PreconditionFailed unless a backup of `needed` bytes fits: a full disk would stop the database."""
    free = shutil.disk_usage(SCRATCH.parent).free
    if free < needed * 1.1:
        raise PreconditionFailed(f"{SCRATCH.parent} has {free >> 20} MiB free; need {int(needed * 1.1) >> 20} MiB")


@contextmanager
def open_backup_session(settings: Settings) -> Iterator[list[str]]:
    """Hold a session of the backup account open, and yield the client options that select that account.

    The session signals a running backup to other jobs and to clustercheck, and ends with this process. If the login
    fails, for example during a password rotation, yield []: the backup then runs as root.
    """
    login = [f"--defaults-extra-file={BACKUP_LOGIN}"]
    command = [settings["client"], *login, "--batch", "--skip-column-names", "--unbuffered"]
    with subprocess.Popen(
        command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as client:
        stdin, stdout = client.stdin, client.stdout
        assert stdin
        assert stdout
        try:
            with suppress(BrokenPipeError):
                stdin.write(b"SELECT 1;\n")
            readable = select.select([stdout], [], [], QUERY_S)[0]
            yield login if readable and stdout.readline() == b"1\n" else []
        finally:
            stdin.close()
            with suppress(subprocess.TimeoutExpired):
                client.wait(QUERY_S)
            client.kill()


def write_archive(folder: Path, source: Path) -> None:
    """Write the metadata file in `folder` and the data in `source` to stdout as tar.gz."""
    excludes = [f"--exclude=./{name}" for name in NODE_STATE_FILES]
    compress = "--use-compress-program=gzip --fast"
    contents = ["-C", str(folder), METADATA_FILE, "-C", str(source), "."]
    run_long("tar", "--create", compress, "--anchored", *excludes, *contents, output=sys.stdout)


def take_hot_backup(settings: Settings, login: list[str], folder: Path) -> Path:
    """Take a hot backup into `folder`, prepare it, and return `folder`.

    A newer server version can start only from a prepared backup: it reads neither this version's redo log nor its
    change buffer, which only a slow shutdown merges.
    """
    folder.mkdir()
    time.sleep(UNLIST_S)  # the backup pauses replication, so reads must have moved to other members
    run_long(settings["backup"], *login, "--backup", "--galera-info", f"--target-dir={folder}")
    run_long(settings["backup"], "--prepare", f"--target-dir={folder}")
    if settings["flavour"] == "mariadb":
        own = [f"--defaults-file={folder}/backup-my.cnf", f"--datadir={folder}", "--user=root"]
        run_long(settings["program"], *own, "--bootstrap", "--innodb-fast-shutdown=0", f"--tmpdir={folder}")
    return folder


def read_backup_position(folder: Path) -> tuple[str, int]:
    """Return (uuid, seqno) of the last transaction in a backup. Raise CommandFailed if it is not recorded."""
    for name in ("mariadb_backup_galera_info", "xtrabackup_galera_info"):
        with suppress(FileNotFoundError):
            uuid, _, seqno = (folder / name).read_text().split()[0].partition(":")
            return uuid, int(seqno)
    raise CommandFailed("the backup does not record its last transaction")


def read_gtid(folder: Path, uuid: str) -> int | None:
    """Return the GTID sequence number of the last transaction in a hot backup, or None if the binlog was off."""
    text = "".join(path.read_text() for path in folder.glob("*backup_binlog_info"))
    inverted = "".join(sign if sign == "-" else f"{15 - int(sign, 16):x}" for sign in uuid)  # in some Percona versions
    found = re.search(rf"[\s,](?:0-\d+-|(?:{uuid}|{inverted}):(?:1-)?)(\d+)(?![\d:-])", text)
    return int(found[1]) if found else None


def recover_gtid(settings: Settings) -> int | None:
    """Return the GTID sequence number of a stopped MariaDB's last transaction, or None if it is unknown."""
    with suppress(CommandFailed):  # damaged data is still worth a backup
        return recover(settings)[2] if settings["flavour"] == "mariadb" else None
    return None


def exit_with_caller() -> None:
    """Terminate this process when stdin closes."""
    while os.read(0, 4096):
        pass
    os.kill(os.getpid(), signal.SIGTERM)
