"""ProxySQL configuration (`configure`) and single-writer guard (`watch`), through the local admin interface.

`configure` loads the configuration file into the running ProxySQL and saves it to disk. ProxySQL itself reads that file
only at its first start. If the command is killed, run it again.

`watch` runs as a daemon. Sessions that are pinned to a connection (SET @x, temporary tables, GET_LOCK, an open
transaction) stay on the old writer after a failover. They are killed after a grace period, so that only one member
receives writes. An HTTP endpoint reports to keepalived whether there is a writer.

Exit codes: 0 success · 11 the admin interface rejected the login or a command
"""

import argparse
import re
import sqlite3
import sys
import threading
import time
from argparse import Namespace
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import pymysql

from thems_vm.common.errors import FAILED
from thems_vm.common.health_server import HealthServer, Reply

POLL_S = 1.0
FRESH_S = 3.0  # older poll results are stale
START_S = 15.0  # ProxySQL may have only just started
TIMEOUT_S = 5.0
DENIED = 1045
# The admin interface comes last, because its password may change with it.
SECTIONS = ("MYSQL VARIABLES", "MYSQL USERS", "ADMIN VARIABLES")

GROUP = "(SELECT writer_hostgroup FROM runtime_mysql_galera_hostgroups WHERE active = 1)"
WRITER = f"SELECT hostname, port FROM runtime_mysql_servers WHERE status = 'ONLINE' AND hostgroup_id IN {GROUP}"
SESSIONS = (
    "SELECT SessionID, srv_host, srv_port FROM stats_mysql_processlist "
    f"WHERE srv_host IS NOT NULL AND hostgroup IN {GROUP}"
)


Session: TypeAlias = "pymysql.Connection[Any]"  # generic only in the type stubs
Row = tuple[Any, ...]


def read_credentials(options: Namespace) -> list[tuple[str, ...]]:
    """Return candidate admin credentials as (name, password), from the on-disk database and the configuration file."""
    found = []
    with suppress(sqlite3.Error), closing(sqlite3.connect(f"file:{options.settings}?mode=ro", uri=True)) as settings:
        query = "SELECT variable_value FROM global_variables WHERE variable_name = 'admin-admin_credentials'"
        found += [row[0] for row in settings.execute(query)]
    with suppress(OSError):
        found += re.findall(r'admin_credentials="([^"]+)"', options.file.read_text())
    return [tuple(each.partition(";")[0].split(":", 1)) for each in found]


def log_in(options: Namespace, until: float = 0.0) -> Session:
    """Connect to the admin interface, retrying `until` that monotonic time. Raise pymysql.MySQLError on failure."""
    while True:
        refused = pymysql.OperationalError(0, "no admin credentials found")
        for name, password in read_credentials(options):
            try:
                return pymysql.connect(
                    host="127.0.0.1",
                    port=options.admin_port,
                    user=name,
                    password=password,
                    autocommit=True,
                    connect_timeout=TIMEOUT_S,
                    read_timeout=TIMEOUT_S,
                    write_timeout=TIMEOUT_S,
                )
            except pymysql.OperationalError as error:
                refused = error
        if time.monotonic() > until:
            raise refused
        time.sleep(0.2)


def execute(session: Session, statement: str) -> tuple[Row, ...]:
    """Run a statement and return its rows."""
    with session.cursor() as cursor:
        cursor.execute(statement)
        return tuple(cursor.fetchall())


def configure(options: Namespace) -> None:
    """Load variables and users from the configuration file and save them to disk. The file lists no servers."""
    with closing(log_in(options, time.monotonic() + START_S)) as session:
        for section in SECTIONS:
            execute(session, f"LOAD {section} FROM CONFIG")
            execute(session, f"LOAD {section} TO RUNTIME")
            execute(session, f"SAVE {section} TO DISK")
        execute(session, "PROXYSQL RELOAD TLS")  # the certificate may have been renewed


class WriterGuard:
    """The single-writer guard: last successful poll, last poll with a writer, and first sighting of stray sessions."""

    def __init__(self, grace_s: float) -> None:
        self.grace_s = grace_s
        self.responded_at = self.writer_at = float("-inf")
        self.stray_since = dict[Row, float]()

    def poll(self, session: Session) -> None:
        """Poll once, and kill sessions that have been on a non-writer for longer than the grace period."""
        writers, now = {*execute(session, WRITER)}, time.monotonic()
        self.responded_at = now
        if not writers:  # without a writer, no session is a stray
            self.stray_since = {}
            return
        self.writer_at = now
        strays = [row for row in execute(session, SESSIONS) if row[1:] not in writers]
        self.stray_since = {stray: self.stray_since.get(stray, now) for stray in strays}
        for (number, host, port), since in self.stray_since.items():
            if now - since >= self.grace_s:
                print(f"killing session {number}: it is still on {host}:{port}, which is not the writer", flush=True)
                execute(session, f"KILL CONNECTION {int(number)}")

    def run(self, options: Namespace) -> None:
        """Poll forever. Log each error once."""
        last_error = ""
        while True:
            try:
                with closing(log_in(options)) as session:
                    last_error = ""
                    while True:
                        self.poll(session)
                        time.sleep(POLL_S)
            except (pymysql.MySQLError, OSError) as error:
                if str(error) != last_error:
                    print(f"ProxySQL's admin interface: {error}", file=sys.stderr, flush=True)
                last_error = str(error)
                time.sleep(POLL_S)


def respond(guard: WriterGuard, health_path: str, path: str) -> Reply:
    """Return 200 while ProxySQL responds (/writer: while it has a writer), otherwise 503."""
    seen_at = {health_path: guard.responded_at, "/writer": guard.writer_at}.get(path)
    return Reply(404 if seen_at is None else 200 if time.monotonic() - seen_at < FRESH_S else 503)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("command", choices=["configure", "watch"])
    parser.add_argument("--file", type=Path, default="/etc/proxysql.cnf")
    parser.add_argument("--settings", default="/var/lib/proxysql/proxysql.db", help="ProxySQL's on-disk database")
    parser.add_argument("--admin-port", type=int, default=6032)
    parser.add_argument("--page-port", type=int, default=8404)
    parser.add_argument("--health-path", default="/healthz")
    parser.add_argument("--grace", type=float, default=5.0, help="grace period for stray sessions, in seconds")
    options = parser.parse_args()
    if options.command == "watch":
        guard = WriterGuard(options.grace)
        server = HealthServer(partial(respond, guard, options.health_path), ("", options.page_port))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        guard.run(options)
    try:
        configure(options)
    except pymysql.MySQLError as error:
        print(f"ProxySQL's admin interface: {error}", file=sys.stderr)
        sys.exit(FAILED)
