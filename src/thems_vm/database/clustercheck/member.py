"""Observing the local member."""

import http.client
import http.server
import math
import os
import re
import subprocess
import threading
import time
from contextlib import closing, suppress
from pathlib import Path

from thems_vm.database.clustercheck.health import (
    ALLOWED,
    LOAD_STATUS,
    POLL_S,
    PROXY_LIMITS,
    WANTED,
    Delays,
    Facts,
    estimate_lag_s,
    is_drained,
    track_backlog,
)

WRITER_S = 30  # a member counts as the writer for this long after its last write set
BACKUP_USER = "thems_backup"  # see accounts.sql
COUNTERS = ("wsrep_cluster_size", "wsrep_last_committed", "wsrep_local_recv_queue", "wsrep_replicated")
QUERIES = (
    f"SHOW GLOBAL STATUS WHERE Variable_name IN {(*WANTED, *COUNTERS, LOAD_STATUS)}; SHOW PROCESSLIST; "
    f"SHOW GLOBAL VARIABLES WHERE Variable_name IN {(*ALLOWED, 'wsrep_node_name')};\n"
)
LAST_ROW = b"\nwsrep_reject_queries\t"  # variables are sorted by name
# Statements that Galera runs in total order, and that can take long.
# The client prints a newline as \n. SHOW PROCESSLIST cuts at 100 characters, so an unclosed comment may hide one.
SCHEMA_CHANGE = re.compile(
    r"(\s|\\[nt]|/\*((?!\*/).)*\*/)*(ALTER|CREATE|DROP|RENAME|TRUNCATE|OPTIMIZE|REPAIR|ANALYZE|/\*(?!.*\*/))",
    re.IGNORECASE,
)


class Database:
    """A persistent command-line client of the database."""

    def __init__(self, client: str) -> None:
        # The default database distinguishes this session from SSTs and backups, which use the same account.
        chosen = "--database=information_schema"
        self._command = [client, chosen, "--batch", "--skip-column-names", "--unbuffered", "--connect-timeout=1"]
        self._process: subprocess.Popen[bytes] | None = None

    def query(self) -> list[list[str]]:
        """Return the rows of variables (2 columns) and sessions (8 or more); [] if the server is down.

        There is no timeout: only an open session tells a server that hangs from one that starts or stops.
        """
        if self._process is None:
            self._process = subprocess.Popen(
                self._command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
            )
        stdin, stdout = self._process.stdin, self._process.stdout
        assert stdin
        assert stdout
        output = b""
        with suppress(BrokenPipeError):
            stdin.write(QUERIES.encode())
            while chunk := stdout.read(65536):
                output += chunk
                if LAST_ROW in output and output.endswith(b"\n"):
                    return [line.split("\t") for line in output.decode(errors="replace").split("\n")]
        self._process.kill()
        self._process.communicate()
        self._process = None
        return []


class Member:
    """The local member. Each `poll_` method runs in a thread of its own, because each can hang."""

    def __init__(self, client: str) -> None:
        self._database = Database(client)
        self._snapshot = (time.monotonic(), Facts({}))
        self._backlog: list[tuple[float, int]] = []
        self._stall = (-math.inf, -math.inf)
        self._wrote_at = -math.inf
        self._probed_at = math.inf  # the start of the pending write to the disk
        self._is_drained = False
        self.is_observed = threading.Event()

    def get_facts(self) -> Facts:
        (seen_at, facts), now = self._snapshot, time.monotonic()
        silence_s = now - seen_at if facts.status else 0
        delays = Delays(silence_s, facts.delays.lag_s, max(0, now - self._probed_at))
        return facts._replace(delays=delays, is_drained=self._is_drained)

    def poll_database(self) -> None:
        began, rows, now = time.monotonic(), self._database.query(), time.monotonic()
        if rows and now - began > PROXY_LIMITS.lag_s:
            self._stall = (began, now)
        status = {row[0]: row[1] for row in rows if len(row) == 2}
        sessions = [(row[1], row[7]) for row in rows if len(row) >= 8]  # user and statement
        replicated = int(status.get("wsrep_replicated", 0))
        if replicated > int(self._snapshot[1].status.get("wsrep_replicated", replicated)):
            self._wrote_at = now
        self._backlog = track_backlog(self._backlog, status, now)
        facts = Facts(
            status,
            Delays(lag_s=estimate_lag_s(self._backlog, self._stall, now)),
            is_writer=now - self._wrote_at < WRITER_S,
            has_backup=any(user == BACKUP_USER for user, _ in sessions),
            has_schema_change=any(SCHEMA_CHANGE.match(statement) for _, statement in sessions),
        )
        self._snapshot = (now, facts)
        self.is_observed.set()
        if not status:
            time.sleep(POLL_S)  # each attempt starts a process

    def poll_disk(self, path: Path) -> None:
        """Write to the disk. A writer whose disk hangs has no receive queue, and still answers queries."""
        self._probed_at = time.monotonic()
        with suppress(OSError), path.open("wb", buffering=0) as file:  # a full disk does not hang; Zabbix reports it
            file.write(b"\n")
            os.fsync(file.fileno())
        self._probed_at = math.inf

    def poll_proxy(self, endpoint: str) -> None:
        """Read from the proxy at `endpoint` (IP:PORT) whether this member is drained. Keep the last answer if none."""
        name = self.get_facts().status.get("wsrep_node_name")
        if name and (statistics := fetch(endpoint, "/;csv")).startswith("# pxname"):
            self._is_drained = is_drained(statistics, name)


def fetch(endpoint: str, path: str) -> str:
    """Return the body of an HTTP 200 response from `endpoint` (IP:PORT); otherwise ""."""
    with suppress(OSError, http.client.HTTPException), closing(http.client.HTTPConnection(endpoint, timeout=1)) as peer:
        peer.request("GET", path)
        response = peer.getresponse()
        return response.read().decode(errors="replace") if response.status == 200 else ""
    return ""
