"""SQL client for Galera members (MariaDB or Percona): status, maintenance mode, password and data checks.

Each member is sampled twice, a few seconds apart, to compute rates from its counters.
"""

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import TypeVar

from thems_jobs.clients.mysql.carry_over import ShopDatabase
from thems_jobs.clients.mysql.comparison import Suspects, Table, compare_members, read_tables
from thems_jobs.clients.mysql.connection import (
    NO_SUCH_TABLE,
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
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.core.roles.database.facts import Member, PasswordState
from thems_jobs.core.roles.database.orders import PREFIX_QUERY, Order, list_queries, parse_order
from thems_jobs.core.schema.database import DatabaseCluster
from thems_jobs.errors import Unreachable

LIMIT_S = 10.0  # for all queries to one server, excluding the sampling window
QUERIES_S, BUSY_LIMIT_S = 4.0, 3.0  # the autoscaler watches a member for this long, and waits that much longer for it
WINDOWS_KEPT = 5  # maximum age of a baseline, in windows; older samples are not representative
POLLS = 8  # receive queue readings per window ...
SHORT_WINDOW_RATIO = 1 / 16  # ... or within this fraction of it, if an earlier sample is the baseline
OWN_SELECTS = 3  # within a window: SESSIONS, DATA and LOCKS. SHOW statements do not count as Com_select
IDLE_SESSION_S = 60  # older idle sessions may belong to a dead proxy, which TCP keepalive detects after two hours
NEVER = 2**64 - 1  # Galera's value for "none"
# Accounts that read all data: the system user (for SST), the backup user and Percona's SST user.
BACKUP_USERS = ("mysql", "thems_backup", "mysql.pxc.sst.user")
# The health check also runs as the system user. It selects this database so that it is not mistaken for an SST.
HEALTH_CHECK = "information_schema"

SWITCHES = ("wsrep_reject_queries", "wsrep_desync", "wsrep_sst_donor_rejects_queries", "pxc_maint_mode")
STATUS = "SHOW GLOBAL STATUS WHERE Variable_name LIKE 'wsrep\\_%' OR Variable_name IN ('Uptime', 'Com_select')"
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
OUT_OF_SERVICE = {  # by flavour: (variable, value out of service, value in service)
    "mariadb": ("wsrep_reject_queries", "ALL", "NONE"),
    "percona": ("pxc_maint_mode", "MAINTENANCE", "DISABLED"),
}
# Seconds that Percona waits before it confirms maintenance mode; 10 by default.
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
# The same operations, detected by their locks: between statements, a backup looks like an idle session.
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
# Errors "unknown table" and "access denied": a member may lack the lock table or the privilege to read it.
# Only the process list is used then.
UNAVAILABLE_ERRORS = (1109, 1142)
UNITS = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}

DENIED = 1045
LOCK_WAIT_TIMEOUT = 1205  # also the error of a causal read after repl.causal_read_timeout

ORDERS_S, CARRY_OVER_S = 60.0, 600.0
OPTION_COLUMNS = "(option_name VARCHAR(191) PRIMARY KEY, option_value TEXT, autoload VARCHAR(20))"
TEST_WRITES = (
    "REPLACE INTO {} (option_name, option_value, autoload) VALUES (%s, '', 'no')",
    "DELETE FROM {} WHERE option_name = %s",
)

T = TypeVar("T")
PasswordLookup = Callable[[str], Mapping[str, str]]  # member address -> its configured passwords by account


class Databases:
    """All database nodes of a platform, queried in parallel."""

    def __init__(
        self,
        settings: DatabaseCluster,
        base: Path,
        previous_passwords: PasswordLookup | None = None,
        tunnel: TunnelFactory | None = None,
    ) -> None:
        """Read the credentials from paths relative to `base`. Raise UsageError if a file is unusable.

        The callbacks supply the previous password for members that reject the current one, and an SSH tunnel to
        members whose certificate is not trusted.
        """
        self._settings, self._previous_passwords = settings, previous_passwords
        account = read_account(settings.user, settings.port, base / settings.password_file, base / settings.ca_file)
        self._account: Account = replace(account, tunnel=tunnel)
        self._histories: dict[tuple[str, str], History] = {}
        shop = settings.application
        self.passwords = {shop.user: read_password(base / shop.password_file), settings.user: self._account.password}

    def fetch_members(self, hosts: Mapping[str, str], window_s: float | None = None) -> dict[str, Member | Unknown]:
        """Return each member's state, or Unknown with the reason. `hosts` maps VM name to IP address.

        Rates cover at least `window_s` (default: the `sample_s` setting). An earlier sample may be the baseline.
        """
        kept_s = WINDOWS_KEPT * self._settings.sample_s
        window = self._settings.sample_s if window_s is None else window_s

        def fetch(name: str, address: str) -> Member | Unknown:
            history = self._histories.setdefault((name, address), History(kept_s))
            try:
                with self._opened(name, address, window + LIMIT_S) as session:
                    return self._observe_member(session, window, history)
            except Unreachable as error:
                self._histories.pop((name, address), None)
                return Unknown(error.detail)

        return query_all(hosts, fetch)

    def count_running_queries(self, hosts: Mapping[str, str]) -> dict[str, int | None]:
        """Return how many of the shop's statements each member is executing; None for one that does not respond.

        It is the upper quartile of QUERIES_S seconds. Slow statements that end together leave none for a moment.
        """

        def count(name: str, address: str) -> int | None:
            counts, ends_at, user = list[int](), time.monotonic() + QUERIES_S, self._settings.application.user
            try:
                with self._opened(name, address, QUERIES_S + BUSY_LIMIT_S) as session:
                    while not counts or time.monotonic() < ends_at:
                        rows = session.query(SESSIONS)
                        counts.append(sum(row["USER"] == user and row["COMMAND"] != "Sleep" for row in rows))
                        time.sleep(QUERIES_S / POLLS)
            except Unreachable:
                return None
            return sorted(counts)[3 * len(counts) // 4]

        return query_all(hosts, count)

    def _observe_member(self, session: Session, window_s: float, history: History) -> Member:
        """Sample a member's counters twice, or reuse an earlier baseline. Read its other state in between."""
        now = _sample(session)
        began = history.pick_baseline(now, window_s)
        polls_s = window_s * (1 if began is now else SHORT_WINDOW_RATIO)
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
        """Return the held backup and DDL locks, or [] if the member does not expose them."""
        try:
            return session.query(LOCKS[self._settings.flavour])
        except Unreachable as error:
            if get_error_code(error) in UNAVAILABLE_ERRORS:
                return []
            raise

    def reject_queries(self, name: str, address: str, on: bool) -> None:
        """Take a member out of service (`on`) or put it back. Sessions stay open, but their queries are rejected.

        Do nothing if it is already in that state: Percona refuses to enter maintenance mode twice.
        """
        switch, out, into = OUT_OF_SERVICE[self._settings.flavour]
        wanted = out if on else into
        statement = f"SHOW GLOBAL VARIABLES WHERE Variable_name IN ('{switch}', '{TRANSITION}')"
        values = self._change(name, address, lambda session: _pairs(session.query(statement)))
        if values.get(switch, "").upper() == wanted:
            return
        waits_s = _number(values.get(TRANSITION)) or 0
        with self._opened(name, address, LIMIT_S + waits_s, waits_s) as session:
            session.execute(f"SET GLOBAL {switch} = '{wanted}'")

    def check_passwords(self, name: str, address: str) -> PasswordState:
        """Return which accounts on a member reject the configured password, and which also accept an old one."""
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
        """Return the accounts that have a second password: only the session's own on MariaDB, all on Percona."""
        if self._settings.flavour == "mariadb":
            return (
                {user} if any(" OR " in str(text) for text in session.query("SHOW CREATE USER")[0].values()) else set()
            )
        try:
            rows = session.query(
                "SELECT User FROM mysql.user WHERE User_attributes->'$.additional_password' IS NOT NULL"
            )
        except Unreachable as error:
            if get_error_code(error) in UNAVAILABLE_ERRORS:  # the shop's account cannot read mysql.user
                return set()
            raise
        return {str(row["User"]) for row in rows} & self.passwords.keys()

    def compare_data(self, source: tuple[str, str], copy: tuple[str, str]) -> tuple[str, ...]:
        """Compare a new member's data with a source member's, each as (name, address). Return the differences.

        Compare the shop's tables, their columns and which of their newest rows exist. Concurrent writes are no
        difference. Raise Unreachable if a member does not respond or does not catch up.
        """
        return compare_members(partial(self._read_caught_up, *source), partial(self._read_caught_up, *copy))

    def fetch_orders(self, name: str, address: str, since: float, last_kept: int | None) -> list[Order]:
        """Return the orders that were placed or changed from `since` (Unix time) on, by number.

        Those with a number above `last_kept`, if it is known, are new in any case. Raise Unreachable on failure.
        """
        moment, rows = f"{datetime.fromtimestamp(since, UTC):%Y-%m-%d %H:%M:%S}", list[Row]()
        is_new, limits = "(created >= %s OR id > %s)", (moment, 2**63 if last_kept is None else last_kept)
        with self._opened(name, address, ORDERS_S, ORDERS_S) as session:
            session.execute(f"USE {quote_name(self._settings.application.database)}")
            for query in list_queries(session.query(PREFIX_QUERY)[0]["prefix"]):
                select = f"SELECT *, {is_new} AS is_new FROM ({query}) o WHERE changed >= %s OR {is_new} ORDER BY id"  # noqa: S608
                try:
                    rows += session.query(select, (*limits, moment, *limits))
                except Unreachable as error:
                    if get_error_code(error) != NO_SUCH_TABLE:
                        raise
        return [parse_order(row) for row in rows]

    @contextmanager
    def open_shop(self, name: str, address: str, writes: bool = False) -> Iterator[ShopDatabase]:
        """Yield the shop's database on a member; with `writes`, as the shop's account. Raise Unreachable on failure."""
        shop = self._settings.application
        account = replace(self._account, user=shop.user, password=self.passwords[shop.user])
        opening = partial(open_session, name, address, account) if writes else partial(self._opened, name, address)
        with opening(CARRY_OVER_S, ORDERS_S) as session:
            yield ShopDatabase(session, shop.database)

    def write_test_row(self, name: str, address: str) -> None:
        """Insert and delete a row as the shop's account, on a member or through a proxy. Raise Unreachable on failure.

        The row is a WordPress option. Before the shop is installed, it is in a temporary table.
        """
        shop, key = self._settings.application, f"thems_smoke_test_{address}"
        account = replace(self._account, user=shop.user, password=self.passwords[shop.user])
        with open_session(name, address, account, LIMIT_S) as session:
            session.execute(f"USE {quote_name(shop.database)}")
            table = f"{session.query(PREFIX_QUERY)[0]['prefix']}options"
            if not session.query("SHOW TABLES LIKE %s", (table,)):
                session.execute(f"CREATE TEMPORARY TABLE {quote_name(table)} {OPTION_COLUMNS}")
            for statement in TEST_WRITES:
                session.query(statement.format(quote_name(table)), (key,))

    def _read_caught_up(self, name: str, address: str, suspects: Suspects | None) -> dict[str, Table]:
        with self._opened(name, address, LIMIT_S) as session:
            _await_replication(session)
            return read_tables(session, self._settings.application.database, suspects)

    def _change(self, name: str, address: str, work: Callable[[Session], T]) -> T:
        with self._opened(name, address, LIMIT_S) as session:
            return work(session)

    @contextmanager
    def _opened(self, name: str, address: str, limit_s: float, waits_s: float = 0.0) -> Iterator[Session]:
        """Open a session as the jobs' account. Fall back to its previous password during a rotation."""
        with ExitStack() as stack:
            try:
                session = stack.enter_context(open_session(name, address, self._account, limit_s, waits_s))
            except Unreachable as error:
                previous_passwords = (
                    self._previous_passwords(address)
                    if self._previous_passwords and get_error_code(error) == DENIED
                    else {}
                )
                if self._account.user not in previous_passwords:
                    raise
                account = replace(self._account, password=previous_passwords[self._account.user])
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
    """Build a Member from the status at the start and end of a window of `seconds`."""
    paused = _difference(first, last, "wsrep_flow_control_paused_ns")
    selects = _difference(first, last, "Com_select")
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
        selects_s=max(0, selects - OWN_SELECTS) / seconds if selects is not None and seconds else None,
    )


def _await_replication(session: Session) -> None:
    """Wait until the member has applied all writes so far. Raise Unreachable at the session's time limit."""
    session.execute("SET SESSION wsrep_sync_wait = 1")
    while True:
        try:
            session.query("SELECT 1")
            break
        except Unreachable as error:
            if get_error_code(error) != LOCK_WAIT_TIMEOUT:  # each attempt waits only a second
                raise
    session.execute("SET SESSION wsrep_sync_wait = 0")


def _sample(session: Session) -> Sample:
    at, status = time.monotonic(), _pairs(session.query(STATUS))
    return Sample(at, status, session.query(SESSIONS))


def _queue(status: Mapping[str, str]) -> int | None:
    return _number(status.get("wsrep_local_recv_queue"))


def _pairs(rows: Sequence[Row]) -> dict[str, str]:
    """Return the values of a SHOW statement by variable name."""
    return {str(row["Variable_name"]): str(row["Value"]) for row in rows}


def _number(text: str | None) -> int | None:
    """Parse a Galera number. Return None if it is missing or "none" (-1 or NEVER)."""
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
    """Return gcache.size from wsrep_provider_options, in bytes."""
    found = re.search(r"(?:^|;)\s*gcache\.size\s*=\s*(\d+)\s*([KMGT]?)\s*(?:;|$)", options, re.IGNORECASE)
    return int(found[1]) * UNITS[found[2].upper()] if found else None


def _resend_s(options: str) -> float | None:
    """Return the longer of the EVS keepalive and join retransmission periods in wsrep_provider_options, in seconds."""
    found = re.findall(r"evs\.(?:keepalive|join_retrans)_period\s*=\s*PT(\d+(?:\.\d+)?)S", options)
    return max(map(float, found)) if len(found) == 2 else None


def _is_long_idle(session: Row) -> bool:
    """Return whether a session has been idle long enough to count as abandoned."""
    return session["COMMAND"] == "Sleep" and int(session["TIME"] or 0) > IDLE_SESSION_S


def _find_running_operations(before: Sequence[Row], sessions: Sequence[Row], locks: Sequence[Row]) -> tuple[str, ...]:
    """Describe the running backups and schema changes, once per session, from process lists and held locks.

    Both ends of the window are checked for backups, because a dump runs no statement between two tables.
    """
    candidates = {"schema change": sessions, "backup": (*before, *sessions)}
    found = {
        (what, row["ID"]): f"{what} ({' '.join(str(row['INFO']).split())[:60]})"
        for what, rows in candidates.items()
        for row in rows
        if BUSY[what].search(str(row["INFO"] or ""))
    }
    here = {row["ID"] for row in before}
    for row in sessions:
        if row["ID"] in here and row["USER"] in BACKUP_USERS and row["DB"] != HEALTH_CHECK:
            found.setdefault(("backup", row["ID"]), f"SST or full backup, by {row['USER']}")
    users = {row["ID"]: row["USER"] for row in sessions}
    for lock in locks:
        for what, pattern in HELD.items():
            if pattern.fullmatch(str(lock["HELD"])) and lock["ID"] in users:
                found.setdefault((what, lock["ID"]), f"{what} (by {users[lock['ID']]}, {lock['HELD']})")
    return tuple(dict.fromkeys(found.values()))
