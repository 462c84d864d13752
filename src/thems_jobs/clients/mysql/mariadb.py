"""Database machines (MariaDB or Percona with Galera): reads each one's state, and takes it out of service and back.

A member is asked twice, some seconds apart, because counters mean something only as differences.
"""

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from thems_jobs.clients.mysql.connection import (
    Account,
    Row,
    Session,
    TunnelFactory,
    get_error_code,
    open_session,
    query_all,
    read_account,
    read_password,
)
from thems_jobs.clients.mysql.history import History, Sample
from thems_jobs.core.facts import Unknown
from thems_jobs.core.roles.database.facts import Member, PasswordState
from thems_jobs.core.schema.platform import DatabaseCluster
from thems_jobs.errors import Unreachable

LIMIT_S = 10.0  # for all queries to one server, without the window
WINDOWS_KEPT = 5  # how many times longer than necessary a window may be; older values say little about now
POLLS = 8  # how often to read the receive queue within a window ...
BEGUN_SHARE = 1 / 16  # ... or within this part of it, if it started with an earlier look
IDLE_SESSION_S = 60  # idle sessions older than this may belong to a dead proxy, which TCP takes two hours to notice
NEVER = 2**64 - 1  # what Galera says for "none"
# The accounts that copy all data: the machine's own (for new members), the one for backups, and Percona's own.
BACKUP_USERS = ("mysql", "thems_backup", "mysql.pxc.sst.user")
# The machine's account asks this, too; it has chosen this database, to be told apart.
HEALTH_CHECK = "information_schema"

SWITCHES = ("wsrep_reject_queries", "wsrep_desync", "wsrep_sst_donor_rejects_queries", "pxc_maint_mode")
STATUS = "SHOW GLOBAL STATUS WHERE Variable_name LIKE 'wsrep\\_%' OR Variable_name = 'Uptime'"
QUEUE = "SHOW GLOBAL STATUS LIKE 'wsrep\\_local\\_recv\\_queue'"
VARIABLES = (
    "SHOW GLOBAL VARIABLES WHERE Variable_name IN "
    "('wsrep_reject_queries', 'wsrep_desync', 'wsrep_sst_donor_rejects_queries', 'pxc_maint_mode', "
    "'wsrep_provider_options', 'version')"
)
SESSIONS = "SELECT ID, USER, COMMAND, STATE, INFO, DB, TIME FROM information_schema.PROCESSLIST"
DATA = {
    "mariadb": "SELECT SUM(FILE_SIZE) AS size FROM information_schema.INNODB_SYS_TABLESPACES",
    "percona": "SELECT SUM(FILE_SIZE) AS size FROM information_schema.INNODB_TABLESPACES",
}
OUT_OF_SERVICE = {  # by flavour: a member's switch, and what it says when the member is out, and in
    "mariadb": ("wsrep_reject_queries", "ALL", "NONE"),
    "percona": ("pxc_maint_mode", "MAINTENANCE", "DISABLED"),
}
# How many seconds Percona waits before it confirms maintenance; 10 by default.
TRANSITION = "pxc_maint_transition_period"

# Statements during which the cluster must not be changed. Leading comments do not matter.
BUSY = {
    "schema change": re.compile(
        r"^\s*(/\*.*?\*/\s*)*(ALTER\s+(ONLINE\s+)?(IGNORE\s+)?TABLE|OPTIMIZE|REPAIR|TRUNCATE|RENAME\s+TABLE"
        r"|DROP\s+(TABLE|INDEX)|CREATE\s+(OR\s+REPLACE\s+)?(UNIQUE\s+|FULLTEXT\s+|SPATIAL\s+)?INDEX)\b"
        r"|pt-online-schema-change|gh-ost",
        re.IGNORECASE | re.DOTALL,
    ),
    "backup": re.compile(
        r"^\s*(BACKUP\s+(STAGE|LOCK)|FLUSH\s+TABLES\s+WITH\s+READ\s+LOCK|LOCK\s+(TABLES|INSTANCE)\s+FOR\s+BACKUP)\b"
        r"|/\*!40001 SQL_NO_CACHE \*/",  # used by dumps
        re.IGNORECASE,
    ),
}
# The same, detected by their locks, whoever started them: between its statements, a backup is just an idle session.
# MariaDB: BACKUP STAGE and FLUSH TABLES WITH READ LOCK. Percona: LOCK TABLES or INSTANCE FOR BACKUP, and the latter.
HELD = {
    "schema change": re.compile(r"MDL_BACKUP_(DDL|ALTER_COPY)|BACKUP LOCK INTENTION_EXCLUSIVE"),
    "backup": re.compile(r"MDL_BACKUP_(START|FLUSH|WAIT_\w+|FTWRL\d)|(GLOBAL|BACKUP.*) SHARED"),
}
LOCKS = {
    "mariadb": "SELECT THREAD_ID AS ID, LOCK_MODE AS HELD FROM information_schema.METADATA_LOCK_INFO "
    "WHERE LOCK_MODE LIKE 'MDL\\_BACKUP\\_%'",
    "percona": "SELECT t.PROCESSLIST_ID AS ID, CONCAT(l.OBJECT_TYPE, ' ', l.LOCK_TYPE) AS HELD "
    "FROM performance_schema.metadata_locks l JOIN performance_schema.threads t ON t.THREAD_ID = l.OWNER_THREAD_ID "
    "WHERE l.LOCK_STATUS = 'GRANTED' AND (l.OBJECT_TYPE LIKE 'BACKUP%' OR l.OBJECT_TYPE = 'GLOBAL')",
}
# Errors "unknown table" and "access denied": a member made by an older version may show no locks, or not to us. Then
# its list of sessions must do.
UNAVAILABLE_ERRORS = (1109, 1142)
UNITS = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}

DENIED = 1045

T = TypeVar("T")
Earlier = Callable[[str], Mapping[str, str]]  # given a member's address: its accounts' passwords


class Databases:
    """All database machines of a platform, queried in parallel."""

    def __init__(
        self, settings: DatabaseCluster, base: Path, earlier: Earlier | None = None, around: TunnelFactory | None = None
    ) -> None:
        """`base` is where relative paths start. `earlier` finds our password of before, for members that refuse ours.
        `around` is the way to those whose certificate we cannot accept.

        Raise UsageError if password or CA file cannot be used.
        """
        self._settings, self._earlier = settings, earlier
        account = read_account(settings.user, settings.port, base / settings.password_file, base / settings.ca_file)
        self._account: Account = replace(account, around=around)
        self._histories: dict[tuple[str, str], History] = {}
        shop = settings.application
        self.passwords = {shop.user: read_password(base / shop.password_file), settings.user: self._account.password}

    def fetch_members(self, hosts: Mapping[str, str], window_s: float | None = None) -> dict[str, Member | Unknown]:
        """Given addresses by machine name, return the state of each, or why it is unknown.

        Counters are compared over at least `window_s`, by default `sample_s` in the settings; an earlier look may
        count.
        """
        kept_s = WINDOWS_KEPT * self._settings.sample_s
        window = self._settings.sample_s if window_s is None else window_s

        def ask(name: str, address: str) -> Member | Unknown:
            history = self._histories.setdefault((name, address), History(kept_s))
            try:
                with self._opened(name, address, window + LIMIT_S) as session:
                    return self._observe_member(session, window, history)
            except Unreachable as error:
                self._histories.pop((name, address), None)
                return Unknown(error.detail)

        return query_all(hosts, ask)

    def _observe_member(self, session: Session, window_s: float, history: History) -> Member:
        """Read one member's counters twice, or use an earlier look as the first time; read the rest in between."""
        now = _sample(session)
        began = history.pick_baseline(now, window_s)
        polls_s = window_s * (1 if began is now else BEGUN_SHARE)
        size = session.query(DATA[self._settings.flavour])
        history.queues.append((now.at, _queue(now.status)))
        for poll in range(1, POLLS):
            time.sleep(max(0.0, now.at + polls_s * poll / POLLS - time.monotonic()))
            history.queues.append((time.monotonic(), _queue(_pairs(session.query(QUEUE)))))
        variables = _pairs(session.query(VARIABLES))
        time.sleep(max(0.0, now.at + polls_s - time.monotonic()))
        locks = self._locks(session)
        last = _sample(session)
        history.queues.append((last.at, _queue(last.status)))
        history.samples += [now, last]
        sessions = last.sessions
        return parse_member(
            began.status,
            last.status,
            last.at - began.at,
            variables,
            queue=history.compute_mean_queue(began.at),
            busy=_find_running_operations(began.sessions, sessions, locks),
            connections=sum(
                row["USER"] == self._settings.application.user and not _is_long_idle(row) for row in sessions
            ),
            data_bytes=int(size[0]["size"]) if size and size[0]["size"] is not None else None,
        )

    def _locks(self, session: Session) -> list[Row]:
        """Return who holds locks that keep others from changing tables, as far as the member shows them."""
        try:
            return session.query(LOCKS[self._settings.flavour])
        except Unreachable as error:
            if get_error_code(error) in UNAVAILABLE_ERRORS:
                return []
            raise

    def reject_queries(self, name: str, address: str, on: bool) -> None:
        """Take a member out of service, or put it back. Its sessions stay open, but their queries are refused.

        If it already is as wanted, do nothing: Percona refuses maintenance for a member that is in maintenance.
        """
        switch, out, into = OUT_OF_SERVICE[self._settings.flavour]
        wanted = out if on else into
        look = f"SHOW GLOBAL VARIABLES WHERE Variable_name IN ('{switch}', '{TRANSITION}')"
        told = self._change(name, address, lambda session: _pairs(session.query(look)))
        if told.get(switch, "").upper() == wanted:
            return
        waits_s = _number(told.get(TRANSITION)) or 0
        with self._opened(name, address, LIMIT_S + waits_s, waits_s) as session:
            session.execute(f"SET GLOBAL {switch} = '{wanted}'")

    def check_passwords(self, name: str, address: str) -> PasswordState:
        """Given a member, return which accounts refuse our passwords, and which accept others besides."""
        refused, old = set[str](), set[str]()
        for user, password in self.passwords.items():
            try:
                with open_session(
                    name, address, replace(self._account, user=user, password=password), LIMIT_S
                ) as session:
                    old |= self._find_dual_passwords(session, user)
            except Unreachable as error:
                refused |= {user} if get_error_code(error) == DENIED else set()
        return PasswordState(frozenset(refused), frozenset(old))

    def _find_dual_passwords(self, session: Session, user: str) -> set[str]:
        """Return which accounts a session sees with a second password: its own, or all, depending on the flavour."""
        if self._settings.flavour == "mariadb":
            return (
                {user} if any(" OR " in str(text) for text in session.query("SHOW CREATE USER")[0].values()) else set()
            )
        try:
            rows = session.query(
                "SELECT User FROM mysql.user WHERE User_attributes->'$.additional_password' IS NOT NULL"
            )
        except Unreachable as error:
            if (
                get_error_code(error) in UNAVAILABLE_ERRORS
            ):  # to the shop's account, and to ours in a cluster of an earlier version
                return set()
            raise
        return {str(row["User"]) for row in rows} & self.passwords.keys()

    def compare_data(self, source: tuple[str, str], copy: tuple[str, str]) -> tuple[str, ...]:
        """Given name and address of a member and of a new one, return what differs in the new one's data.

        This compares the shop's tables, their columns, and the highest auto-increment value in each; the new member is
        asked once it has caught up.
        """
        before = self._change(*source, self._tables)
        seen = self._change(*copy, lambda session: self._tables(session, caught_up=True))
        after = self._change(*source, self._tables)
        wrong = [f"table {table} is missing" for table in before if table not in seen and table in after]
        for table, (columns, count) in seen.items():
            known = [told for told in (before.get(table), after.get(table)) if told]
            if known and all(columns != told[0] for told in known):
                wrong.append(f"table {table} has other columns")
            elif known and not min(told[1] for told in known) <= count <= max(told[1] for told in known):
                wrong.append(f"table {table} ends at row {count} instead of {known[-1][1]}")
        return tuple(sorted(wrong))

    def _tables(self, session: Session, caught_up: bool = False) -> dict[str, tuple[str, int]]:
        """Return for each of the shop's tables its columns and its highest auto-increment value (0 if it has none)."""
        if caught_up:
            session.execute("SET SESSION wsrep_sync_wait = 1")
        schema = self._settings.application.database
        rows = session.query(
            "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, EXTRA FROM information_schema.COLUMNS "
            "WHERE TABLE_SCHEMA = %s ORDER BY TABLE_NAME, ORDINAL_POSITION",
            [schema],
        )
        columns: dict[str, str] = {}
        counting: dict[str, str] = {}
        for row in rows:
            table = str(row["TABLE_NAME"])
            columns[table] = f"{columns.get(table, '')}{row['COLUMN_NAME']} {row['COLUMN_TYPE']}, "
            if "auto_increment" in str(row["EXTRA"]).lower():
                counting[table] = str(row["COLUMN_NAME"])
        highest = dict.fromkeys(columns, 0)
        for table, column in counting.items():
            named = ".".join(_quoted(part) for part in (schema, table))
            found = session.query(f"SELECT MAX({_quoted(column)}) AS highest FROM {named}")  # noqa: S608 - quoted
            highest[table] = int(found[0]["highest"] or 0)
        return {table: (columns[table], highest[table]) for table in columns}

    def _change(self, name: str, address: str, work: Callable[[Session], T]) -> T:
        with self._opened(name, address, LIMIT_S) as session:
            return work(session)

    @contextmanager
    def _opened(self, name: str, address: str, limit_s: float, waits_s: float = 0.0) -> Iterator[Session]:
        """Open a session as the jobs' account, if need be with its password of before, until members know the new."""
        with ExitStack() as stack:
            try:
                session = stack.enter_context(open_session(name, address, self._account, limit_s, waits_s))
            except Unreachable as error:
                earlier = self._earlier(address) if self._earlier and get_error_code(error) == DENIED else {}
                if self._account.user not in earlier:
                    raise
                account = replace(self._account, password=earlier[self._account.user])
                session = stack.enter_context(open_session(name, address, account, limit_s, waits_s))
            yield session


def parse_member(
    first: Mapping[str, str],
    last: Mapping[str, str],
    seconds: float,
    variables: Mapping[str, str],
    *,
    queue: float | None,
    busy: tuple[str, ...],
    connections: int,
    data_bytes: int | None,
) -> Member:
    """Given the status at both ends of a window of `seconds`, and the rest, return the member."""
    paused = _difference(first, last, "wsrep_flow_control_paused_ns")
    written = [_difference(first, last, f"wsrep_{way}_bytes") for way in ("replicated", "received")]
    lifetime = [_number(last.get(f"wsrep_{way}_bytes")) for way in ("replicated", "received")]
    uptime = _number(last.get("Uptime"))
    rates = [
        sum(value for value in values if value is not None) / over
        for values, over in ((written, seconds), (lifetime, uptime))
        if over and None not in values
    ]
    return Member(
        status=last.get("wsrep_cluster_status"),
        uuid=last.get("wsrep_cluster_state_uuid"),
        view=_number(last.get("wsrep_cluster_conf_id")),
        size=_number(last.get("wsrep_cluster_size")),
        index=_number(last.get("wsrep_local_index")),
        state=_number(last.get("wsrep_local_state")),
        connected=_parse_bool(last.get("wsrep_connected")),
        ready=_parse_bool(last.get("wsrep_ready")),
        switches={name: variables[name].upper() for name in SWITCHES if name in variables},
        receive_queue=queue,
        flow_control_ratio=min(1.0, paused / 1e9 / seconds) if paused is not None and seconds else None,
        window_s=seconds,
        busy=busy,
        seqno=_number(last.get("wsrep_last_committed")),
        gcache_downto=_number(last.get("wsrep_local_cached_downto")),
        gcache_bytes=_gcache(variables.get("wsrep_provider_options", "")),
        write_bytes_s=max(rates) if len(rates) == 2 else None,
        data_bytes=data_bytes,
        connections=connections,
        version=variables.get("version", ""),
        resend_s=_resend_s(variables.get("wsrep_provider_options", "")),
    )


def _sample(session: Session) -> Sample:
    at, status = time.monotonic(), _pairs(session.query(STATUS))
    return Sample(at, status, session.query(SESSIONS))


def _queue(status: Mapping[str, str]) -> int | None:
    return _number(status.get("wsrep_local_recv_queue"))


def _pairs(rows: Sequence[Row]) -> dict[str, str]:
    """Given the rows of a SHOW statement, return values by name."""
    return {str(row["Variable_name"]): str(row["Value"]) for row in rows}


def _number(text: str | None) -> int | None:
    """Given a number from Galera, return it, or None if there is none, which Galera writes as -1 or as NEVER."""
    if text is None or not re.fullmatch(r"\d+", text):
        return None
    return None if int(text) == NEVER else int(text)


def _parse_bool(text: str | None) -> bool | None:
    return {"ON": True, "OFF": False}.get((text or "").upper())


def _difference(first: Mapping[str, str], last: Mapping[str, str], name: str) -> int | None:
    """Return by how much a counter grew, or None if it is missing or has been reset (FLUSH STATUS)."""
    before, after = _number(first.get(name)), _number(last.get(name))
    return None if before is None or after is None or after < before else after - before


def _gcache(options: str) -> int | None:
    """Given wsrep_provider_options, return gcache.size in bytes."""
    found = re.search(r"(?:^|;)\s*gcache\.size\s*=\s*(\d+)\s*([KMGT]?)\s*(?:;|$)", options, re.IGNORECASE)
    return int(found[1]) * UNITS[found[2].upper()] if found else None


def _resend_s(options: str) -> float | None:
    """Given wsrep_provider_options, return after how many seconds at most a member repeats itself to the others."""
    found = re.findall(r"evs\.(?:keepalive|join_retrans)_period\s*=\s*PT(\d+(?:\.\d+)?)S", options)
    return max(map(float, found)) if len(found) == 2 else None


def _is_long_idle(session: Row) -> bool:
    """True if a session has been idle for so long that it is probably abandoned."""
    return session["COMMAND"] == "Sleep" and int(session["TIME"] or 0) > IDLE_SESSION_S


def _find_running_operations(before: Sequence[Row], sessions: Sequence[Row], locks: Sequence[Row]) -> tuple[str, ...]:
    """Given the sessions at both ends of the window and the locks held, return what must end before a change.

    Each session is listed once. A dump has no statement between two tables; most others have locks and statements.
    """
    looked = {"schema change": sessions, "backup": (*before, *sessions)}
    found = {
        (what, row["ID"]): f"{what} ({' '.join(str(row['INFO']).split())[:60]})"
        for what, rows in looked.items()
        for row in rows
        if BUSY[what].search(str(row["INFO"] or ""))
    }
    here = {row["ID"] for row in before}
    for row in sessions:
        if row["ID"] in here and row["USER"] in BACKUP_USERS and row["DB"] != HEALTH_CHECK:
            found.setdefault(("backup", row["ID"]), f"a copy or backup of the whole machine, by {row['USER']}")
    users = {row["ID"]: row["USER"] for row in sessions}
    for lock in locks:
        for what, pattern in HELD.items():
            if pattern.fullmatch(str(lock["HELD"])) and lock["ID"] in users:
                found.setdefault((what, lock["ID"]), f"{what} (by {users[lock['ID']]}, {lock['HELD']})")
    return tuple(dict.fromkeys(found.values()))


def _quoted(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"
