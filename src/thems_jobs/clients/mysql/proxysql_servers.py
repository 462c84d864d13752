"""ProxySQL's mysql_servers table: reading it, and building the statements that change it.

ProxySQL has three configuration layers: main (edited by statements), runtime (in use) and disk (loaded on start).
Each member has one row in the writer hostgroup and only the writer is ONLINE, as the Galera monitor arranges them.
Moving a row out of that hostgroup would drop its sessions, and it would return with its old weight.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from thems_jobs.clients.mysql.connection import Session
from thems_jobs.errors import StepFailed

# The Galera monitor picks the healthy member with the highest weight as the writer; on a tie, the higher address.
MIN_WEIGHT, WEIGHT_STEP, MAX_WEIGHT = 1000, 10, 10_000_000

ONLINE, SHUNNED, OFFLINE_SOFT, OFFLINE_HARD = "ONLINE", "SHUNNED", "OFFLINE_SOFT", "OFFLINE_HARD"
GROUPS = (
    "SELECT writer_hostgroup, backup_writer_hostgroup, reader_hostgroup, offline_hostgroup "
    "FROM runtime_mysql_galera_hostgroups WHERE active = 1"
)
SERVERS = (
    "SELECT hostgroup_id, hostname, port, status, weight, max_connections, comment FROM {layer}mysql_servers "
    "ORDER BY 1, 2, 3"
)


@dataclass(frozen=True)
class Hostgroups:
    """The hostgroups of the cluster."""

    writer: int
    backup: int
    reader: int
    offline: int

    @property
    def all(self) -> frozenset[int]:
        return frozenset({self.writer, self.backup, self.reader, self.offline})


@dataclass(frozen=True)
class ServerRow:
    """One row of mysql_servers."""

    group: int
    address: str  # ip:port
    status: str
    weight: int
    connections: int  # max_connections
    comment: str


def read_hostgroups(session: Session) -> Hostgroups:
    """Return the cluster's hostgroups. Raise StepFailed unless there is exactly one active set."""
    rows = session.query(GROUPS)
    if len(rows) != 1:
        raise StepFailed(
            session.name, f"it has {len(rows)} sets of Galera hostgroups instead of one.",
            "Replace it: thems-jobs provision --replace NAME.",
        )  # fmt: skip
    return Hostgroups(*(int(value) for value in rows[0].values()))


def read_server_rows(session: Session, layer: str) -> list[ServerRow]:
    """Return the rows of mysql_servers in a layer: "" (main), "runtime_" or "disk."."""
    return [
        ServerRow(
            int(row["hostgroup_id"]), f"{row['hostname']}:{row['port']}", str(row["status"]), int(row["weight"]),
            int(row["max_connections"]), str(row["comment"]),
        )
        for row in session.query(SERVERS.format(layer=layer))
    ]  # fmt: skip


def compute_generation(lines: Sequence[ServerRow]) -> str:
    """Return a fingerprint of the main layer's rows, used to detect concurrent changes."""
    return hashlib.sha256("\n".join(map(str, lines)).encode()).hexdigest()[:16]


def find_preferred_writer(lines: Sequence[ServerRow]) -> tuple[str, frozenset[str]]:
    """Return (address of the writer if all members were healthy, all addresses)."""
    present = [(line.weight, line.address) for line in lines if line.status != OFFLINE_HARD]
    return max(present, default=(0, ""))[1], frozenset(address for _, address in present)


def build_server_rows(
    groups: Hostgroups, members: Mapping[str, str], connections: int, present: Sequence[ServerRow]
) -> list[ServerRow]:
    """Return the new rows for `members` (ip:port by name). `present` holds the main and runtime rows.

    The first member becomes the writer, so it outweighs all others, including leftover rows.
    """
    first = next(iter(members.values()), "")
    others = max((line.weight for line in present if line.address != first), default=0)
    own = max((line.weight for line in present if line.address == first), default=0)
    top = max(MIN_WEIGHT, own if own > others else min(others + WEIGHT_STEP, MAX_WEIGHT))
    return [
        ServerRow(groups.writer, address, SHUNNED if index else ONLINE, top - WEIGHT_STEP * index, connections, name)
        for index, (name, address) in enumerate(members.items())
    ]


def build_statements(present: Sequence[ServerRow], wanted: Sequence[ServerRow]) -> list[str]:
    """Return the SQL statements that turn the `present` rows of the main layer into the `wanted` rows.

    A remaining server's row is updated, not replaced, to preserve its other settings. TLS is enabled because the
    monitor logs in with the jobs' account, which requires it.
    """
    found, kept = list[str](), dict[str, ServerRow]()
    for line in wanted:
        there = sorted((old for old in present if old.address == line.address), key=lambda old: old.group != line.group)
        kept |= {line.address: there[0]} if there else {}
    found += [f"DELETE FROM mysql_servers WHERE {_key(old)}" for old in present if old not in kept.values()]  # noqa: S608
    for line in wanted:
        host, _, port = line.address.partition(":")
        values = {
            "hostgroup_id": str(line.group), "status": quote_sqlite(line.status), "weight": str(line.weight),
            "use_ssl": "1", "max_connections": str(line.connections), "comment": quote_sqlite(line.comment),
        }  # fmt: skip
        if old := kept.get(line.address):
            changes = ", ".join(f"{column} = {value}" for column, value in values.items())
            found.append(f"UPDATE mysql_servers SET {changes} WHERE {_key(old)}")  # noqa: S608 - quoted
        else:
            values |= {"hostname": quote_sqlite(host), "port": str(int(port))}
            found.append(f"INSERT INTO mysql_servers ({', '.join(values)}) VALUES ({', '.join(values.values())})")  # noqa: S608
    return found


def _key(line: ServerRow) -> str:
    host, _, port = line.address.partition(":")
    return f"hostgroup_id = {line.group} AND hostname = {quote_sqlite(host)} AND port = {int(port)}"


def quote_sqlite(value: str) -> str:
    """Return `value` as an SQLite string literal, the only quoting that the admin interface accepts."""
    return "'" + value.replace("'", "''") + "'"
