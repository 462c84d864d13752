"""Synchronization of the cluster with the old shop's running database, by checksums of primary-key ranges.

It needs only SELECT there. Each server writes a row as the same text, `('1','hat',NULL)`. That text is both what is
copied and what is checksummed. A range is copied if either side's checksum differs from its checkpoint.
"""

import re
import time
import zlib
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.clients.old_shop.server import Server
from thems_jobs.core.importing.old_shop import OldShop, Table
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.core.importing.urls import UrlRewriter
from thems_jobs.errors import StepFailed, parsing_response
from thems_jobs.ops.importing import tables
from thems_jobs.ops.importing.checkpoints import Checkpoints, Pair, compute_digest, drop_others

WIDTH, SLICE = 4096, 32  # keys in a range; ranges in one query, during which a MyISAM table is locked
MAX_KEY = 1 << 32  # larger keys are random numbers or times, and each row would be a range
WHOLE, DEFINITION, EMPTY = "all", "definition", "0 0"  # two items besides the ranges; the checksum of no rows
IDLE_S = 60  # a session that is idle for longer belongs to no request
BINARY = re.compile(r".*(blob|binary|geom|point|linestring|polygon).*")
COUNTER = re.compile(rb" AUTO_INCREMENT=(\d+)")
COLUMNS = (
    "SELECT table_name, column_name, data_type, extra FROM information_schema.columns"
    " WHERE table_schema = DATABASE() ORDER BY ordinal_position"
)
KEYS = (
    "SELECT table_name, column_name FROM information_schema.statistics"
    " WHERE table_schema = DATABASE() AND index_name = 'PRIMARY' AND seq_in_index = 1"
)

Query = Callable[[str], list[list[Any]]]


@dataclass(frozen=True)
class _Layout:
    """How a table is read. All are SQL; `key` is "" if the table is one range."""

    name: str
    columns: str
    row: str
    key: str

    def select_range(self, item: str) -> str:
        """Return the FROM and WHERE clauses for a range."""
        where = f" WHERE {self.key} BETWEEN {int(item) * WIDTH} AND {(int(item) + 1) * WIDTH - 1}" if self.key else ""
        return f"FROM {self.name}{where}"


@dataclass
class DatabaseSync:
    """One pass over all tables. Methods raise the errors of Server and ShopDatabase."""

    server: Server
    database: ShopDatabase
    old: OldShop  # as it is now: plugins create tables at any time
    new_url: str
    on_progress: Callable[[str], None]
    copied: int = 0  # rows
    verified: int = 0  # rows
    warnings: list[str] = field(default_factory=list)

    def run(self, is_final: bool) -> None:
        """Copy what differs. If the old shop does not write meanwhile, both are then equal.

        Raise StepFailed if a range has another checksum after it was copied.
        """
        rewriter, schema = self.old.create_rewriter(self.new_url), self.old.schema
        Checkpoints(self.database).begin(f"{self.server.address} {rewriter}")
        drop_others(self.database, schema.tables)
        there = {row[0] for row in self.database.query("SHOW TABLES")}
        for number, (name, layout) in enumerate(self._fetch_layouts().items(), 1):
            self.on_progress(f"Comparing {name}: table {number} of {len(schema.tables)}")
            self.database.subject = f"table {name}"
            known = self._ensure_table(name, schema.tables[name], layout, name in there)
            # While the shop runs, a unique value may move to a range that is copied before its old one.
            self._sync_table(name, layout, known, rewriter, b"INSERT" if is_final else b"REPLACE")
        self.warnings += tables.create_views(self.database, schema.views)

    def list_changed_tables(self) -> list[str]:
        """Return the tables of the old shop that have changed since the last pass."""
        checkpoints = Checkpoints(self.database)
        return [
            name for name, layout in self._fetch_layouts().items()
            if _fetch_checksums(self.server.query, layout)
            != {item: pair[0] for item, pair in checkpoints.read(name).items() if item != DEFINITION}
        ]  # fmt: skip

    def _fetch_layouts(self) -> dict[str, _Layout]:
        with parsing_response(self.server.address, "information_schema"):
            keys, columns = {row[0]: row[1] for row in self.server.query(KEYS)}, dict[str, dict[str, str]]()
            for table, column, kind, extra in self.server.query(COLUMNS):
                if not re.search("(VIRTUAL|STORED|PERSISTENT) ?(GENERATED|$)", extra or ""):
                    columns.setdefault(table, {})[column] = kind
            return {
                name: self._fetch_layout(name, columns[name], keys.get(name, "")) for name in self.old.schema.tables
            }

    def _fetch_layout(self, name: str, columns: dict[str, str], key: str) -> _Layout:
        table, key = quote_name(name), quote_name(key) if columns.get(key, "").endswith("int") else ""
        if key:
            low, high = self.server.query(f"SELECT MIN({key}), MAX({key}) FROM {table}")[0]
            key = key if int(low or 0) >= 0 and int(high or 0) < MAX_KEY else ""
        values = ", ',', ".join(_select_literal(quote_name(column), kind) for column, kind in columns.items())
        return _Layout(table, ",".join(map(quote_name, columns)), f"CONCAT('(', {values}, ')')", key)

    def _ensure_table(self, name: str, table: Table, layout: _Layout, exists: bool) -> dict[str, Pair]:
        """Create the table unless both definitions are unchanged. Return the checkpoints of its ranges."""
        checkpoints = Checkpoints(self.database)

        def fetch_definition() -> bytes:
            return str(self.database.query(f"SHOW CREATE TABLE {layout.name}")[0][1]).encode()

        def describe(created: bytes) -> Pair:
            old, new = (COUNTER.sub(b"", one) for one in (table.definition, created))
            return compute_digest(old + layout.key.encode()), compute_digest(new)

        known, created = checkpoints.read(name), fetch_definition() if exists else b""
        if known.pop(DEFINITION, None) != describe(created):
            checkpoints.delete(name)
            self.warnings += tables.create_table(self.database, name, table)
            checkpoints.write(name, {DEFINITION: describe(fetch_definition())})
            return {}
        wanted, found = (int(one[1]) if (one := COUNTER.search(text)) else 0 for text in (table.definition, created))
        if wanted > found:  # the newest rows may be deleted, and their IDs must not be used again
            self.database.execute(f"ALTER TABLE {layout.name} AUTO_INCREMENT = {wanted}")
        return known

    def _sync_table(
        self, name: str, layout: _Layout, known: dict[str, Pair], rewriter: UrlRewriter, verb: bytes
    ) -> None:
        checkpoints = Checkpoints(self.database)
        with ThreadPoolExecutor(1) as thread:  # without checkpoints, only the ranges are needed
            asked = thread.submit(_fetch_checksums, self.server.query, layout, is_needed=bool(known))
            new, old = _fetch_checksums(self.database.query, layout), asked.result()
        differing = [item for item in {**old, **new, **known} if known.get(item) != (old.get(item), new.get(item))]
        self.verified += sum(int(new[item].split()[0]) for item in new.keys() - differing)
        checkpoints.delete(name, differing)
        for item in filter(new.__contains__, differing):
            self.database.execute(f"DELETE {layout.select_range(item)}" if layout.key else f"TRUNCATE {layout.name}")
        for item in filter(old.__contains__, differing):
            pair = self._copy_range(name, layout, item, rewriter, verb)
            checkpoints.write(name, {item: pair} if pair[0] != EMPTY else {})

    def _copy_range(self, name: str, layout: _Layout, item: str, rewriter: UrlRewriter, verb: bytes) -> Pair:
        """Copy a range, verify it, and return its checksums before and after the URLs were replaced."""
        count = old_sum = new_sum = 0
        head = verb + f" INTO {layout.name} ({layout.columns}) VALUES ".encode()
        for data in self.server.read_rows(f"SELECT {layout.row} {layout.select_range(item)}"):
            rewritten, before = rewriter.rewrite_rows(data), _sum_rows(data)
            count, old_sum = count + data.count(b"\0") + 1, old_sum + before
            new_sum += before if rewritten == data else _sum_rows(rewritten)
            self.database.execute(head + rewritten.replace(b"\0", b","))
            self.on_progress(f"Copying {name}: {self.copied + count:,} rows so far")
        found = self.database.query(f"SELECT COUNT(*), IFNULL(SUM(CRC32({layout.row})), 0) {layout.select_range(item)}")
        if " ".join(found[0]) != f"{count} {new_sum}":
            rows = layout.select_range(item).removeprefix("FROM ")
            detail = f"the cluster has stored other values than it was given ({found[0][0]} of {count} rows of {rows})."
            remedy = "A new URL may be too long for a column. Correct that in the old shop, and run this again."
            raise StepFailed(f"table {name}", detail, remedy, "import-failed")
        self.copied, self.verified = self.copied + count, self.verified + count
        return f"{count} {old_sum}", f"{count} {new_sum}"


def _select_literal(column: str, kind: str) -> str:
    """Return the SQL that writes a column as a literal. FLOAT would otherwise be rounded to six digits."""
    if BINARY.fullmatch(kind):
        return f"IFNULL(CONCAT('X''', HEX({column}), ''''), 'NULL')"
    if kind.endswith("int") or kind in ("bit", "float"):
        return f"IFNULL({column} + {'0e0' if kind == 'float' else '0'}, 'NULL')"
    return f"QUOTE(CONVERT({column} USING utf8mb4))"


def _sum_rows(data: bytes) -> int:
    return sum(map(zlib.crc32, data.split(b"\0")))


def _fetch_checksums(query: Query, layout: _Layout, is_needed: bool = True) -> dict[str, str]:
    """Return "COUNT SUM" for each range that has rows. Unless `is_needed`, the sum is 0."""
    key, sums = layout.key, f"COUNT(*), {f'SUM(CRC32({layout.row}))' if is_needed else 0}"
    rows: list[Sequence[Any]] = [] if key else [*query(f"SELECT '{WHOLE}', {sums} FROM {layout.name}")]
    start = 0
    while key and (first := query(f"SELECT MIN({key}) FROM {layout.name} WHERE {key} >= {start}")[0][0]):
        start = (int(first) // WIDTH + SLICE) * WIDTH
        where = f"{key} >= {int(first) // WIDTH * WIDTH} AND {key} < {start}"
        rows += query(f"SELECT {key} DIV {WIDTH}, {sums} FROM {layout.name} WHERE {where} GROUP BY 1")
    return {item: f"{count} {total}" for item, count, total in rows if count != "0"}


def await_requests(query: Query, limit_s: float) -> int:
    """Wait for the database sessions of requests that began before a shop was closed. Return how many remain."""
    sql = (
        "SELECT id FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()"
        f" AND NOT (command = 'Sleep' AND time > {IDLE_S})"
    )
    time.sleep(1)  # a request that has just begun has no session yet
    left = {row[0] for row in query(sql)}
    deadline = time.monotonic() + limit_s
    while left and time.monotonic() < deadline:
        time.sleep(0.2)
        left &= {row[0] for row in query(sql)}
    return len(left)
