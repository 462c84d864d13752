"""The role's `thems-binlog` with its files in one directory, and the control node's view of what it has cut."""

import gzip
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.support.sample_backups import pack_backup, send_backup
from tests.support.vm_programs import install_program
from thems_jobs.clients.backups import Backups
from thems_jobs.core.roles.database.archive import Segment, parse_segment
from thems_jobs.core.roles.database.binlog import Transaction, split_transactions

PREFIX = "shop-db-binlog/"
SEGMENT_BYTES = 1 << 18
# Shorter pauses, smaller segments, and no regard for the free space of the machine that runs the tests.
CHANGES = {
    "WRITER_S, READER_S = 5.0, 60.0": "WRITER_S, READER_S = 0.1, 60.0",
    "SEGMENT_BYTES = 16 << 20": f"SEGMENT_BYTES = {SEGMENT_BYTES}",
    "FREE_RATIO = 0.1, 0.05": "FREE_RATIO = 0.1, 0.0",
}


def write_script(path: Path, text: str) -> Path:
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)
    return path


class Archiver:
    """One member's archiver. By default, it reads `folder`/binlogs, and its server does not respond."""

    def __init__(self, folder: Path, **settings: Any) -> None:
        self.folder, self.spool, self.binlogs = folder, folder / "state" / "spool", folder / "binlogs"
        for path in (self.spool, self.binlogs, folder / "bin"):
            path.mkdir(parents=True)
        write_script(folder / "bin" / "systemctl", "exit 0")
        install_program("thems-binlog", folder, CHANGES)
        self.settings: dict[str, Any] = {
            "name": folder.name, "client": "false", "binlogs": self.binlogs, "grastate": folder / "grastate.dat",
            "state": folder / "state", "recipient": "", "upload": {}, **settings,
        }  # fmt: skip
        self.environment = {**os.environ, "PATH": f"{folder / 'bin'}:{os.environ['PATH']}"}

    def set_uuid(self, uuid: str) -> None:
        """Write the cluster's UUID to its own grastate.dat."""
        (self.folder / "grastate.dat").write_text(f"uuid:    {uuid}\nseqno:   -1\n")

    def build_command(self, *arguments: str) -> list[str]:
        """Save the settings, and return the script's command line without the interpreter."""
        (self.folder / "binlog.json").write_text(json.dumps(self.settings, default=str))
        return [f"{self.folder}/thems-binlog", "--settings", f"{self.folder}/binlog.json", *arguments]

    def run(self, *arguments: str) -> dict[str, Any]:
        """Run a command, and return its JSON."""
        command = [sys.executable, *self.build_command(*arguments)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env=self.environment)
        assert done.returncode == 0, done.stdout + done.stderr
        return dict(json.loads(done.stdout))

    @contextmanager
    def serve(self) -> Iterator[None]:
        """Run the service, and kill it afterwards."""
        with subprocess.Popen([sys.executable, *self.build_command("serve")], env=self.environment) as process:
            try:
                yield
            finally:
                process.kill()

    def flush(self) -> list[Segment]:
        """Cut the binlog. Return all segments in the spool that have transactions, in their order."""
        found = filter(None, map(parse_segment, self.run("flush")["spool"]))
        return sorted((one for one in found if one.last > one.after), key=lambda one: one.after)

    def read(self, segment: Segment) -> list[Transaction]:
        """Return the transactions of an unencrypted segment in the spool."""
        return split_transactions(gzip.decompress((self.spool / segment.name).read_bytes()))

    def collect(self, backups: Backups) -> None:
        """Cut the binlog, and add the whole spool to the archive."""
        assert backups.binlogs
        for segment in filter(None, map(parse_segment, self.run("flush")["spool"])):
            with (self.spool / segment.name).open("rb") as file:
                backups.binlogs.add(segment, file)


def save_backup(backups: Backups, uuid: str, gtid: int, at: str) -> None:
    """Save a backup without data, as if it was completed at this time (ISO 8601)."""
    metadata = {"member": "shop-db-1", "uuid": uuid, "seqno": gtid, "gtid": gtid, "stopped": False, "version": "1"}
    saved = backups.save("shop-db-1", send_backup(pack_backup(uuid, gtid), **metadata))
    backups.annotate(saved, {"at": at})
