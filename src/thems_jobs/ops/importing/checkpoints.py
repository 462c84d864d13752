"""What an import has copied so far. It is a table in the new database, so any control node can resume."""

import hashlib
from collections.abc import Iterable, Mapping
from itertools import islice

from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.core.importing.sql import quote_name

TABLE = "thems_import"
SOURCE, UPLOADS = "/source", "/uploads"  # scopes; all others are table names
AT_ONCE = 1000
CREATE = (
    f"CREATE TABLE IF NOT EXISTS {TABLE} (scope VARBINARY(255), item VARBINARY(2000), source VARBINARY(64) NOT NULL,"
    " target VARBINARY(64) NOT NULL, PRIMARY KEY (scope, item)) ENGINE=InnoDB"
)

Pair = tuple[str, str]  # the checksums of an item in the old and in the new shop, when it was copied


class Checkpoints:
    """Pairs of checksums, by scope and item. Methods raise like ShopDatabase's."""

    def __init__(self, database: ShopDatabase) -> None:
        self._database = database

    def begin(self, source: str) -> None:
        """Drop all other tables, unless they are from this source: a text that changes with the rows to expect."""
        self._database.execute(CREATE)
        if self.read(SOURCE).get("") != (pair := (compute_digest(source.encode()), "")):
            self.delete(SOURCE)
            drop_others(self._database, ())
            self._database.execute(f"DELETE FROM {TABLE} WHERE scope <> '{UPLOADS}'")
            self.write(SOURCE, {"": pair})

    def exists(self) -> bool:
        """Return whether an import has begun and not ended."""
        return bool(self._database.query(f"SHOW TABLES LIKE '{TABLE}'"))

    def end(self) -> None:
        """Forget everything."""
        self._database.execute(f"DROP TABLE IF EXISTS {TABLE}")

    def read(self, scope: str) -> dict[str, Pair]:
        """Return a scope's pairs by item."""
        rows = self._database.query(f"SELECT item, source, target FROM {TABLE} WHERE scope = {_encode(scope)}")
        return {item: (source, target) for item, source, target in rows}

    def write(self, scope: str, pairs: Mapping[str, Pair]) -> None:
        """Store pairs by item."""
        if rows := ",".join(f"({','.join(map(_encode, (scope, item, *pair)))})" for item, pair in pairs.items()):
            self._database.execute(f"REPLACE INTO {TABLE} VALUES {rows}")

    def delete(self, scope: str, items: Iterable[str] | None = None) -> None:
        """Delete these items of a scope, or all."""
        statement, rest = f"DELETE FROM {TABLE} WHERE scope = {_encode(scope)}", iter(items or ())
        if items is None:
            self._database.execute(statement)
        while some := ",".join(map(_encode, islice(rest, AT_ONCE))):
            self._database.execute(f"{statement} AND item IN ({some})")


def drop_others(database: ShopDatabase, kept: Iterable[str]) -> None:
    """Drop all views, and all tables but the `kept` ones and the checkpoints."""
    wanted = {*kept, TABLE}
    for name, kind in database.query("SHOW FULL TABLES"):
        if kind == "VIEW" or name not in wanted:
            database.execute(f"DROP {'VIEW' if kind == 'VIEW' else 'TABLE'} {quote_name(name)}")


def compute_digest(data: bytes) -> str:
    """Return a short hash."""
    return hashlib.sha256(data).hexdigest()[:32]


def _encode(text: str) -> str:
    """Return a literal that does not depend on the session's character set."""
    return f"X'{text.encode().hex()}'"
