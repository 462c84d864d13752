"""The shop's database: a Galera member that a second member can join and replace as the writer."""

import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.payu.programs import running
from tests.support.mariadb_install import INSTALL_OPTIONS
from tests.support.ports import free_port
from tests.support.waiting import eventually

GALERA = "/usr/lib/galera/libgalera_smm.so"
USER = "mysql"
GRACE_S = 1.0  # the proxies' grace period for sessions on a former writer
SESSIONS = "SELECT CONCAT('KILL ', id) FROM information_schema.processlist WHERE db = 'shop'"


@dataclass(frozen=True)
class Member:
    """One MariaDB server. `port` is its Galera replication port."""

    home: Path
    port: int

    @property
    def socket(self) -> Path:
        """The path of the client socket."""
        return self.home / "socket"

    def ask(self, statement: str) -> str | None:
        """Run SQL and return the output, or None on failure."""
        client = ["mariadb", "--no-defaults", f"--socket={self.socket}", "-u", "root", "-BN", "-e", statement]
        done = subprocess.run(client, capture_output=True, text=True, check=False)
        return None if done.returncode else done.stdout

    def is_synced(self) -> bool:
        """Return whether the member is in state Synced."""
        return "Synced" in (self.ask("SHOW STATUS LIKE 'wsrep_local_state_comment'") or "")


@contextmanager
def member(joins: Member | None = None) -> Iterator[Member]:
    """Run a member that joins the cluster of `joins`, or bootstraps a new one."""
    with TemporaryDirectory(prefix="database-") as folder:
        home = Path(folder)
        data, made = home / "data", Member(home, free_port())
        data.mkdir()
        where = ["--no-defaults", f"--datadir={data}", f"--tmpdir={home}"]
        if os.getuid() == 0:  # the rsync SST refuses to write as root
            where.append(f"--user={USER}")
            for each in (home, data):
                shutil.chown(each, USER)
        if joins is None:
            make = ["mariadb-install-db", *where, *INSTALL_OPTIONS, "--skip-test-db"]
            subprocess.run(make, check=True, capture_output=True)
        command = ["mariadbd", *where, *(f"--{name}={value}" for name, value in options(made, joins).items())]
        with running(command, stderr=(home / "log").open("wb")):
            eventually(made.is_synced, "the member did not sync", 60)
            if joins is None:
                made.ask("CREATE DATABASE shop")
            yield made


def options(mine: Member, joins: Member | None) -> dict[str, object]:
    """Return the mariadbd options of a member."""
    listens = f"gmcast.listen_addr=tcp://127.0.0.1:{mine.port};ist.recv_addr=127.0.0.1:{free_port()}"
    return {
        "socket": mine.socket, "pid-file": mine.home / "pid", "skip-networking": 1, "innodb-buffer-pool-size": "64M",
        "innodb-flush-log-at-trx-commit": 0, "innodb-autoinc-lock-mode": 2, "binlog-format": "ROW",
        "wsrep-on": 1, "wsrep-provider": GALERA, "wsrep-provider-options": f"{listens};gcache.size=16M",
        "wsrep-mode": "STRICT_REPLICATION", "wsrep-retry-autocommit": 4,  # as on the platform
        "wsrep-cluster-address": f"gcomm://127.0.0.1:{joins.port}" if joins else "gcomm://",
        "wsrep-node-address": "127.0.0.1", "wsrep-sst-method": "rsync",
        "wsrep-sst-receive-address": f"127.0.0.1:{free_port()}",
    }  # fmt: skip


@dataclass
class Writer:
    """A symlink to the writer's socket. It replaces the database proxies."""

    path: Path
    now: Member

    def __post_init__(self) -> None:
        self.path.symlink_to(self.now.socket)

    def hand_over(self, to: Member) -> None:
        """Switch new sessions over to another member. Kill the old sessions after the grace period."""
        before, self.now = self.now, to
        new = self.path.with_suffix(".new")
        new.symlink_to(to.socket)
        new.rename(self.path)
        threading.Timer(GRACE_S, self._kill_sessions, [before]).start()

    def _kill_sessions(self, former: Member) -> None:
        statements = (former.ask(SESSIONS) or "").replace("\n", ";")
        if former != self.now:  # it may be the writer again
            former.ask(statements)
