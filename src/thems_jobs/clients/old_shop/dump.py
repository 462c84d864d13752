"""An SQL dump of mysqldump, mariadb-dump, phpMyAdmin, UpdraftPlus or All-in-One WP Migration.

Only its tables, rows and views are used. No other statement of it is ever run.
"""

import gzip
import hashlib
import io
import re
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Any

from thems_jobs.clients.old_shop.archives import build_source_error, reading
from thems_jobs.core.importing import sql
from thems_jobs.core.importing.old_shop import OPTIONS, Schema, Table
from thems_jobs.core.importing.sql import NAME, Rows

WPRESS_PREFIX = b"SERVMASK_PREFIX_"
_NO_SQL = re.compile(rb"\s*<|\xff\xfe|\xfe\xff")
_VERSIONED = re.compile(rb"/\*M?!\d+ ?| ?\*/")
_STATEMENTS = {
    "table": rb"CREATE TABLE (?:IF NOT EXISTS )?%s" % NAME,
    "alter": rb"ALTER TABLE %s\s+(?:ADD|MODIFY)\b" % NAME,
    "view": rb"CREATE\b[^(]{0,300}?\bVIEW %s" % NAME,
    "database": rb"USE %s" % NAME,
    "charset": rb"SET NAMES '?(\w+)",
    # All but All-in-One WP Migration write this near their end. Its archive has a checksum instead.
    "end": rb"SET (COLLATION_CONNECTION) ?= ?@OLD_COLLATION_CONNECTION",
}
_PROGRAM = re.compile(rb"\bCREATE\b[^(;]{0,300}?\b(TRIGGER|PROCEDURE|FUNCTION|EVENT) %s" % NAME)
_EMPTY_BLOB = re.compile(rb"(%s)|\b0x(?=[,)])" % sql.STRING, re.DOTALL)
_DRAFT_ORDERS = (b"'auto-draft'", b"'wc-checkout-draft'")


@dataclass
class Contents:
    """What one pass over a dump finds. `options` and `administrators` (user IDs) are by table name."""

    tables: dict[str, Table] = field(default_factory=dict)
    views: dict[str, bytes] = field(default_factory=dict)
    programs: list[str] = field(default_factory=list)
    sizes: Counter[str] = field(default_factory=Counter)
    orders: Counter[str] = field(default_factory=Counter)
    options: dict[str, dict[str, str]] = field(default_factory=dict)
    administrators: dict[str, set[bytes]] = field(default_factory=dict)
    databases: set[str] = field(default_factory=set)
    charset: str = ""
    is_complete: bool = False

    @property
    def schema(self) -> Schema:
        """Its schema, without the tables that stand in for views until those are created."""
        tables = {name: replace(one, size=self.sizes[name]) for name, one in self.tables.items()}
        return Schema({n: one for n, one in tables.items() if n not in self.views}, self.views, tuple(self.programs))


class Dump:
    """A dump that can be read several times. Methods raise UsageError if it is damaged or incomplete.

    After a pass, `digest` is the SHA-256 of the SQL, and `header` its first lines. `scan` sets its `charset`.
    """

    def __init__(self, name: str, read: Callable[[], Iterator[bytes]], wpress_prefix: str = "") -> None:
        """`read` yields the file, compressed or not. `wpress_prefix` is the table prefix if it is from a .wpress."""
        self.name, self._read, self._prefix = name, read, wpress_prefix.encode()
        self.digest, self.header, self.charset = "", "", "utf8mb4"

    def scan(self, on_progress: Callable[[int], None] = lambda _: None) -> Contents:
        """Read all of it. `on_progress` gets the bytes of rows so far."""
        found, size = Contents(), 0
        for statement in self.read_statements():
            if isinstance(statement, Rows):
                _note_rows(found, statement)
                on_progress(size := size + len(statement.values))
            else:
                _note_statement(found, statement)
        if not found.tables:
            raise build_source_error(self.name, "it creates no table; expected an SQL dump with structure and data")
        if not (found.is_complete or self._prefix):
            raise build_source_error(self.name, "it is truncated: the exporter's last lines are missing")
        if len(found.databases) > 1:
            raise build_source_error(self.name, "it has several databases", "Export only the shop's.")
        if unknown := sorted(found.sizes.keys() - found.tables.keys()):
            raise build_source_error(self.name, f"it has rows of {unknown[0]}, but does not create that table")
        self.charset = found.charset or self.charset
        return found

    def read_statements(self) -> Iterator[Rows | bytes]:
        """Yield its statements; see `split_dump`."""
        digest = hashlib.sha256()

        def read(size: int) -> bytes:
            data: bytes = stream.read(size)
            digest.update(data)
            if not self.header and _NO_SQL.match(data):
                raise ValueError("it is an HTML page or UTF-16; expected an SQL dump as its exporter wrote it")
            self.header = self.header or data[:4096].decode(errors="replace")
            return data

        with reading(self.name):
            pieces = self._read()
            first = next(pieces, b"")
            stream: Any = io.BufferedReader(_Joined(chain([first], pieces)))
            stream = gzip.GzipFile(fileobj=stream) if first.startswith(b"\x1f\x8b") else stream
            yield from map(self._restore, sql.split_dump(read)) if self._prefix else sql.split_dump(read)
        self.digest = digest.hexdigest()

    def _restore(self, statement: Rows | bytes) -> Rows | bytes:
        """Put back the table prefix of a .wpress file, and correct its `0x` for an empty BLOB."""
        if isinstance(statement, bytes):
            return statement.replace(WPRESS_PREFIX, self._prefix)
        values = statement.values.replace(b"'" + WPRESS_PREFIX, b"'" + self._prefix)
        if b"0x," in values or b"0x)" in values:
            values = _EMPTY_BLOB.sub(lambda found: found[1] or b"''", values)
        return Rows(statement.table.replace(WPRESS_PREFIX.decode(), self._prefix.decode()), statement.columns, values)


class _Joined(io.RawIOBase):
    """A stream of pieces."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces, self._rest = filter(None, pieces), memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._rest = self._rest or memoryview(next(self._pieces, b""))
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        return size


def _note_rows(found: Contents, rows: Rows) -> None:
    name, values = rows.table, rows.values
    found.sizes[name] += len(values)
    found.is_complete = False
    if name.endswith("wc_orders"):
        found.orders[name] += values.count(b"'shop_order'") - sum(map(values.count, _DRAFT_ORDERS))
    elif name.endswith("posts"):
        found.orders[name] += values.count(b"'shop_order'") - values.count(_DRAFT_ORDERS[1])
    elif name.endswith("options") and any(f"'{option}'".encode() in values for option in OPTIONS):
        pairs = ([one.decode(errors="replace") for one in row[1:3]] for row in sql.parse_rows(values) if row[2:])
        found.options.setdefault(name, {}).update({key: value for key, value in pairs if key in OPTIONS})
    elif name.endswith("usermeta") and b"administrator" in values:
        key = name.removesuffix("usermeta").encode() + b"capabilities"
        roles = (row for row in sql.parse_rows(values) if row[3:] and row[2] == key)
        found.administrators.setdefault(name, set()).update(row[1] for row in roles if b'"administrator"' in row[3])


def _note_statement(found: Contents, statement: bytes) -> None:
    plain = _VERSIONED.sub(b"", statement)
    matches = ((kind, re.match(pattern, plain, re.IGNORECASE)) for kind, pattern in _STATEMENTS.items())
    kind, name = next(((kind, sql.unquote_name(match[1])) for kind, match in matches if match), ("", ""))
    match kind:
        case "table":
            found.tables[name], found.is_complete = Table(statement), False
        case "alter" if name in found.tables:
            found.tables[name] = replace(found.tables[name], alters=(*found.tables[name].alters, statement))
        case "view":
            found.views[name] = statement
        case "database":
            found.databases.add(name)
        case "charset":
            found.charset = found.charset or name
        case "end":
            found.is_complete = True
        case _:
            named = _PROGRAM.findall(plain)
            found.programs += [f"{what.decode().lower()} {sql.unquote_name(one)}" for what, one in named]
