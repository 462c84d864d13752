"""A fake ProxySQL admin interface: its tables and commands on SQLite, and their effect on the shop's sessions.

LOAD and SAVE move data between main, runtime and disk, as in ProxySQL. Only runtime takes effect; only disk survives
a restart. The config file is read at the first start and by LOAD FROM CONFIG. `look` is one round of the Galera
monitor, with max_writers=1 and writer_is_also_reader=2, as observed with version 2.7:

- The healthy member with the highest weight, then the highest address, is the writer. The others are SHUNNED in the
  writer hostgroup and ONLINE as backup writers and readers. OFFLINE_SOFT is reset to ONLINE.
- A row that is deleted while it has sessions lingers as OFFLINE_HARD. The monitor revives it with its old weight.
- A member in pxc_maint_mode is in the offline hostgroup and SHUNNED in its other hostgroups. Its sessions continue.
- A member that is unhealthy, desynced, rejects queries, or refuses the monitor's login (no use_ssl, but the account
  requires TLS) is ONLINE in the offline hostgroup only. Its sessions are terminated.
- The last write of a terminated session is repeated on the next writer, unless query retries are disabled.
  Sessions that cannot be moved (`held`) stay where they are.
"""

# ruff: noqa: S608 - made of constants
import re
import sqlite3
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.support.fake_galera import Galera
from tests.support.mysql_wire import NONE, Answer, Refusal

WRITER, READER, BACKUP, OFFLINE = 10, 11, 12, 9999
LAYERS = ("main.", "main.runtime_", "disk.")
FILE = Path(__file__).parents[1] / "integration" / "golden" / "percona" / "proxysql.cnf"  # as the role writes it
DEFAULTS = {"mysql-query_retries_on_failure": "1", "mysql-monitor_password": "monitor", "admin-version": "2.7.2"}
Row = dict[str, Any]  # a row of mysql_servers

SERVERS = """(
    hostgroup_id INT NOT NULL CHECK (hostgroup_id >= 0) DEFAULT 0, hostname VARCHAR NOT NULL,
    port INT CHECK (port >= 0 AND port <= 65535) NOT NULL DEFAULT 3306,
    gtid_port INT NOT NULL DEFAULT 0,
    status VARCHAR CHECK (UPPER(status) IN ('ONLINE', 'SHUNNED', 'OFFLINE_SOFT', 'OFFLINE_HARD'))
        NOT NULL DEFAULT 'ONLINE',
    weight INT CHECK (weight >= 0 AND weight <= 10000000) NOT NULL DEFAULT 1,
    compression INT NOT NULL DEFAULT 0, max_connections INT NOT NULL DEFAULT 1000,
    max_replication_lag INT NOT NULL DEFAULT 0, use_ssl INT NOT NULL DEFAULT 0,
    max_latency_ms INT UNSIGNED NOT NULL DEFAULT 0, comment VARCHAR NOT NULL DEFAULT '',
    PRIMARY KEY (hostgroup_id, hostname, port))"""
GROUPS = """(
    writer_hostgroup INT CHECK (writer_hostgroup >= 0) NOT NULL PRIMARY KEY,
    backup_writer_hostgroup INT NOT NULL, reader_hostgroup INT NOT NULL, offline_hostgroup INT NOT NULL,
    active INT CHECK (active IN (0, 1)) NOT NULL DEFAULT 1, max_writers INT NOT NULL CHECK (max_writers >= 0) DEFAULT 1,
    writer_is_also_reader INT CHECK (writer_is_also_reader IN (0, 1, 2)) NOT NULL DEFAULT 0,
    max_transactions_behind INT CHECK (max_transactions_behind >= 0) NOT NULL DEFAULT 0, comment VARCHAR)"""
VARIABLES = "(variable_name VARCHAR NOT NULL PRIMARY KEY, variable_value VARCHAR NOT NULL)"
USERS = "(username VARCHAR NOT NULL PRIMARY KEY, password VARCHAR, frontend INT NOT NULL DEFAULT 1)"
POOL = """(
    hostgroup INT, srv_host VARCHAR, srv_port INT, status VARCHAR, ConnUsed INT, ConnFree INT, ConnOK INT, ConnERR INT,
    MaxConnUsed INT, Queries INT, Queries_GTID_sync INT, Bytes_data_sent INT, Bytes_data_recv INT, Latency_us INT)"""
SESSIONS = "(SessionID INT, user VARCHAR, hostgroup INT, srv_host VARCHAR, srv_port INT)"
TABLES = {
    "MYSQL SERVERS": ("mysql_servers", "1"), "MYSQL USERS": ("mysql_users", "1"),
    "MYSQL VARIABLES": ("global_variables", "variable_name LIKE 'mysql-%'"),
    "ADMIN VARIABLES": ("global_variables", "variable_name LIKE 'admin-%'"),
}  # fmt: skip
COMMAND = re.compile(rf"(LOAD|SAVE) ({'|'.join(TABLES)}) (?:TO|FROM) (RUNTIME|DISK|MEMORY|CONFIG)", re.IGNORECASE)
KILL = re.compile(r"KILL CONNECTION (\d+)", re.IGNORECASE)


@dataclass
class ProxySqlServer:
    """One ProxySQL in front of members (by ip:port) that report their own state."""

    members: dict[str, Galera]
    flips_back: bool = True  # OFFLINE_SOFT that an operator set does not last
    monitors: bool = True  # run the monitor after a statement if `interval_s` has passed
    interval_s: float = 0.0
    visitors: int = 0  # the shop's sessions on the writer; each one writes continuously
    stay_s: float = 0.0  # how long a session stays on the old writer after a switchover
    asked: list[str] = field(default_factory=list)
    used: dict[str, int] = field(default_factory=dict)  # the shop's sessions by ip:port
    held: dict[int, str] = field(default_factory=dict)  # ip:port of sessions that cannot be moved, by session id
    cut: list[str] = field(default_factory=list)  # ip:port of each terminated session
    made: list[int] = field(default_factory=list)  # how often the last write of each terminated session ran
    file: Path | None = None  # /etc/proxysql.cnf
    accounts: dict[str, str] = field(default_factory=dict)  # of the admin interface, password by name
    before_load: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        self._db = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
        self._db.row_factory = sqlite3.Row
        self._lock, self._looked = threading.RLock(), 0.0
        self._leave_at: dict[str, float] = {}  # by ip:port
        self._broken: set[str] = set()  # ip:port whose connections are no good any more
        self._db.execute("ATTACH ':memory:' AS disk")
        for layer in LAYERS:
            self._db.execute(f"CREATE TABLE {layer}mysql_servers {SERVERS}")
            self._db.execute(f"CREATE TABLE {layer}global_variables {VARIABLES}")
            self._db.execute(f"CREATE TABLE {layer}mysql_users {USERS}")
            self._db.execute(f"CREATE TABLE {layer}mysql_galera_hostgroups {GROUPS}")
            self._db.execute(
                f"INSERT INTO {layer}mysql_galera_hostgroups VALUES ({WRITER}, {BACKUP}, {READER}, {OFFLINE}, "
                "1, 1, 2, 100, 'shop')"
            )
        self._db.execute(f"CREATE TABLE main.stats_mysql_connection_pool {POOL}")
        self._db.execute(f"CREATE TABLE main.stats_mysql_processlist {SESSIONS}")
        self._db.executemany("INSERT INTO global_variables VALUES (?, ?)", DEFAULTS.items())
        for what in ("ADMIN VARIABLES", "MYSQL VARIABLES", "MYSQL USERS"):
            if self.file:
                self._read_file(what)
            self._move("LOAD", what, "RUNTIME")
            self._move("SAVE", what, "DISK")

    def fill(self, names: dict[str, str]) -> None:
        """Add members (name by ip:port) as the previous version left them. The first one is the writer."""
        for number, (address, name) in enumerate(names.items()):
            host, port = address.split(":")
            group = BACKUP if number else WRITER
            self._db.execute(
                "INSERT INTO mysql_servers (hostgroup_id, hostname, port, weight, use_ssl, comment) "
                "VALUES (?, ?, ?, ?, 1, ?)",
                (group, host, port, 1000 - 10 * number, name),
            )
        self.answer("LOAD MYSQL SERVERS TO RUNTIME")
        self.answer("SAVE MYSQL SERVERS TO DISK")

    def answer(self, statement: str) -> Answer:
        """Run a statement or an admin command."""
        with self._lock:
            self.asked.append(statement)
            if command := COMMAND.fullmatch(statement.strip().rstrip(";")):
                self._move(command[1].upper(), command[2].upper(), command[3].upper())
                return NONE
            if killed := KILL.fullmatch(statement):
                self.held.pop(int(killed[1]), None)
                return NONE
            if statement == "PROXYSQL RELOAD TLS":
                return NONE
            if "stats_mysql" in statement or "runtime_mysql_servers" in statement:
                self._refresh()
            try:
                cursor = self._db.execute(statement)
            except sqlite3.Error as error:
                raise Refusal(1045, f"ProxySQL Admin Error: {error}") from None
            rows = [tuple(None if value is None else str(value) for value in row) for row in cursor.fetchall()]
            if self.monitors and statement.startswith("SELECT") and self._due():
                self._look()
            return rows, [column[0] for column in cursor.description] if cursor.description else []

    def restart(self) -> None:
        """Restart from the disk layer."""
        with self._lock:
            for table in ("mysql_servers", "global_variables", "mysql_users"):
                for layer in ("main.", "main.runtime_"):
                    self._copy("disk.", layer, table)

    def look(self) -> None:
        """Run one round of the monitor."""
        with self._lock:
            self._look()

    def servers(self, layer: str = "runtime_") -> list[tuple[int, str, str]]:
        """Return hostgroup, comment and status of every row of a layer."""
        with self._lock:
            self._refresh()
            lines = self._lines(layer)
        return sorted((line["hostgroup_id"], line["comment"], line["status"]) for line in lines)

    def writers(self) -> list[str]:
        """Return the names of the active writers."""
        return [name for group, name, status in self.servers() if (group, status) == (WRITER, "ONLINE")]

    # Layers

    def _move(self, verb: str, what: str, layer: str) -> None:
        """Run LOAD or SAVE between main and runtime or disk, in either direction, or LOAD FROM CONFIG into main."""
        table, which = TABLES[what]
        if (verb, layer) == ("LOAD", "CONFIG"):
            self._read_file(what)
        elif (verb, layer, what) == ("LOAD", "RUNTIME", "MYSQL SERVERS"):
            self.before_load()
            self._work_by(self._lines(""))
            if self.monitors and self._due():
                self._look()
            self._end_sessions()
        elif (verb, layer) == ("LOAD", "RUNTIME"):
            self._copy("main.", "main.runtime_", table, which)
            if what == "ADMIN VARIABLES":
                self._take_accounts()
        elif (verb, layer) == ("SAVE", "DISK"):
            self._copy("main.", "disk.", table, which)
        elif (verb, layer) == ("LOAD", "DISK"):
            self._copy("disk.", "main.", table, which)
        else:
            self._copy("main.runtime_", "main.", table, which)

    def _copy(self, source: str, target: str, table: str, which: str = "1") -> None:
        self._db.execute(f"DELETE FROM {target}{table} WHERE {which}")
        self._db.execute(f"INSERT INTO {target}{table} SELECT * FROM {source}{table} WHERE {which}")

    def _read_file(self, what: str) -> None:
        """Load variables or users from the config file into main. Entries that are not in the file stay."""
        text = self.file.read_text() if self.file else ""
        block = re.search(rf"{what.lower().replace(' ', '_')}=\s*[({{](.*?)^[)}}]", text, re.DOTALL | re.MULTILINE)
        values = dict(re.findall(r'^\s*(\w+)="?(.*?)"?$', block[1] if block else "", re.MULTILINE))
        if what == "MYSQL USERS" and values:
            row = (values["username"], values["password"])
            self._db.execute("INSERT OR REPLACE INTO mysql_users (username, password) VALUES (?, ?)", row)
        elif values:
            rows = [(f"{what.split()[0].lower()}-{name}", value) for name, value in values.items()]
            self._db.executemany("INSERT OR REPLACE INTO global_variables VALUES (?, ?)", rows)

    def _take_accounts(self) -> None:
        """Activate the admin credentials of the runtime layer. Open sessions stay."""
        told = "SELECT variable_value FROM runtime_global_variables WHERE variable_name = 'admin-admin_credentials'"
        for row in self._db.execute(told):
            name, _, password = row[0].partition(":")
            self.accounts.clear()
            self.accounts[name] = password

    def _lines(self, layer: str) -> list[Row]:
        return [dict(row) for row in self._db.execute(f"SELECT * FROM {layer}mysql_servers")]

    def _work_by(self, lines: Iterable[Row]) -> None:
        """Replace the runtime rows. Removed rows that are in use linger."""
        lines = list(lines)
        there = {(line["hostgroup_id"], _at(line)) for line in lines}
        for old in self._lines("runtime_"):
            if old["hostgroup_id"] == WRITER and (WRITER, _at(old)) not in there and self._in_use(_at(old)):
                lines.append(old | {"status": "OFFLINE_HARD"})
                self._broken.add(_at(old))
        self._db.execute("DELETE FROM runtime_mysql_servers")
        for line in lines:
            marks = ", ".join("?" for _ in line)
            self._db.execute(f"INSERT INTO runtime_mysql_servers VALUES ({marks})", list(line.values()))

    def _in_use(self, address: str) -> bool:
        return bool(self.used.get(address)) or address in self.held.values()

    # The monitor

    def _due(self) -> bool:
        return time.monotonic() - self._looked >= self.interval_s

    def _look(self) -> None:
        """Assign each server to hostgroups by its state, one at a time."""
        self._looked = time.monotonic()
        for address in sorted({_at(line) for line in self._lines("runtime_")}):
            lines = self._lines("runtime_")
            mine = [line for line in lines if _at(line) == address]
            others = [line for line in lines if _at(line) != address]
            if not self.flips_back and any(line["status"] == "OFFLINE_SOFT" for line in mine):
                continue
            state = self._state(address, any(line["use_ssl"] for line in mine))
            changed = _as_well(mine, others) if state == "well" else _as_ill(mine, others, state == "in maintenance")
            if changed is not None:
                self._work_by(_with_one_writer(others + changed))
        self._end_sessions()

    def _state(self, address: str, tls: bool) -> str:
        member = self.members.get(address)
        if member is None or (member.demands_tls and not tls) or not _healthy(member):
            return "ill"
        return "well" if member.variables.get("pxc_maint_mode", "DISABLED") == "DISABLED" else "in maintenance"

    # The shop's sessions

    def _end_sessions(self) -> None:
        """Put the shop's sessions on the writer. Others end by themselves, or are terminated with their row."""
        writing = {_at(line) for line in self._lines("runtime_")
                   if (line["hostgroup_id"], line["status"]) == (WRITER, "ONLINE")}  # fmt: skip
        repeats = self._db.execute(
            "SELECT variable_value FROM runtime_global_variables WHERE variable_name = 'mysql-query_retries_on_failure'"
        ).fetchone()
        for address in [address for address, count in self.used.items() if count]:
            if address in self._broken:
                self.cut += [address] * self.used[address]
                self.made += [2 if writing and int(repeats[0]) else 1] * self.used[address]
                self.used[address] = 0
            elif address not in writing and time.monotonic() > self._leave_at.setdefault(
                address, time.monotonic() + self.stay_s
            ):
                self.used[address] = 0
        self._broken.clear()
        for address in writing if self.visitors else ():
            self.used[address] = self.visitors
            self._leave_at.pop(address, None)

    def _refresh(self) -> None:
        """Drop lingering rows that are no longer in use, and update the session statistics."""
        lines = self._lines("runtime_")
        self._work_by(line for line in lines if line["status"] != "OFFLINE_HARD" or self._in_use(_at(line)))
        for table in ("connection_pool", "processlist"):
            self._db.execute(f"DELETE FROM stats_mysql_{table}")
        for line in self._lines("runtime_"):
            group, address = line["hostgroup_id"], _at(line)
            held = [number for number, at in self.held.items() if at == address]
            used = self.used.get(address, 0) + len(held) if group == WRITER else 0
            self._db.execute(
                "INSERT INTO stats_mysql_connection_pool (hostgroup, srv_host, srv_port, ConnUsed) VALUES (?, ?, ?, ?)",
                (group, *address.split(":"), used),
            )
            if group == WRITER:
                numbers = [*held, *range(100_000, 100_000 + self.used.get(address, 0))]
                rows = [(number, "shop", group, *address.split(":")) for number in numbers]
                self._db.executemany("INSERT INTO stats_mysql_processlist VALUES (?, ?, ?, ?, ?)", rows)


def write_file(path: Path, password: str, *, repeats: bool = False) -> Path:
    """Write proxysql.cnf as the role does, with one password for all accounts. `repeats` leaves query retries on."""
    text = re.sub(r"of-the-\w+", password, FILE.read_text())
    path.write_text(text.replace("query_retries_on_failure=0", "") if repeats else text)
    return path


def _at(line: Row) -> str:
    return f"{line['hostname']}:{line['port']}"


def _as_well(mine: list[Row], others: list[Row]) -> list[Row] | None:
    """Return the new rows of a healthy server, or None if they stay.

    It becomes a writer candidate. If it has a row in the writer hostgroup, that row is used, whatever its status.
    """
    writing = [line for line in (*mine, *others) if (line["hostgroup_id"], line["status"]) == (WRITER, "ONLINE")]
    if len(writing) == 1 and writing[0] in mine:
        return None
    first = min(mine, key=lambda line: line["hostgroup_id"] != WRITER)
    return [first | {"hostgroup_id": WRITER, "status": "ONLINE"}]


def _as_ill(mine: list[Row], others: list[Row], soft: bool) -> list[Row] | None:
    """Return the new rows of a server that must not serve, or None if they stay."""
    serves = any(line["status"] == "ONLINE" and line["hostgroup_id"] != OFFLINE for line in mine)
    if not serves and any((line["hostgroup_id"], line["status"]) == (WRITER, "ONLINE") for line in others):
        return None
    kept = [line | {"status": "SHUNNED"} for line in mine if soft and line["hostgroup_id"] in (WRITER, READER)]
    return [*kept, mine[0] | {"hostgroup_id": OFFLINE, "status": "ONLINE"}]


def _with_one_writer(lines: list[Row]) -> list[Row]:
    """Return the rows with the healthy server of highest weight as only writer, the others as backups and readers."""
    able = [line for line in lines if line["status"] == "ONLINE" and line["hostgroup_id"] in (WRITER, BACKUP)]
    able.sort(key=lambda line: (line["hostgroup_id"] == WRITER, line["weight"], line["hostname"]), reverse=True)
    if not able:
        return lines
    first, backups = _at(able[0]), {_at(line): line for line in reversed(able) if _at(line) != _at(able[0])}
    rest = [line for line in lines if _at(line) not in {first, *backups}]
    rest.append(able[0] | {"hostgroup_id": WRITER})
    for line in backups.values():
        rest += [line | {"hostgroup_id": WRITER, "status": "SHUNNED"}, line | {"hostgroup_id": BACKUP},
                 line | {"hostgroup_id": READER}]  # fmt: skip
    return rest


def _healthy(member: Galera) -> bool:
    """Apply the monitor's health rule. A donor is healthy. Queues are ignored: they count only with read_only=ON."""
    donates = member.variables.get("wsrep_sst_donor_rejects_queries", "OFF") == "OFF"
    return (
        member.status.get("wsrep_cluster_status") == "Primary"
        and member.status.get("wsrep_local_state") in ("4", *(("2",) if donates else ()))
        and member.variables.get("wsrep_desync") == "OFF"
        and member.variables.get("wsrep_reject_queries") == "NONE"
    )
