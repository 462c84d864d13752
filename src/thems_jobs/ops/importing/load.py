"""Loading of a dump into the cluster, in batches. Each is committed together with its checkpoint."""

from collections.abc import Callable, Iterable, Iterator

from thems_jobs.clients.mysql.shop_database import ShopDatabase
from thems_jobs.clients.old_shop.archives import build_source_error
from thems_jobs.clients.old_shop.dump import Dump
from thems_jobs.core.importing.old_shop import OldShop
from thems_jobs.core.importing.sql import CHUNK, Rows, quote, quote_name
from thems_jobs.ops.importing import tables
from thems_jobs.ops.importing.checkpoints import SOURCE, Checkpoints

ALTERED = ("1264", "1265", "1300", "1366", "1406")  # warnings: out of range, truncated, or invalid in its character set
RESTORED_OPTIONS = ("active_plugins", "template", "stylesheet")  # a .wpress file has them outside its dump


def load_dump(
    database: ShopDatabase, dump: Dump, old: OldShop, new_url: str, on_progress: Callable[[str], None]
) -> list[str]:
    """Replace all tables with those of a scanned dump, or go on with that. Return warnings.

    Raise UsageError if the dump has changed since the scan, and the errors of ShopDatabase.
    """
    checkpoints, rewriter, digest = Checkpoints(database), old.create_rewriter(new_url), dump.digest
    checkpoints.begin(f"{digest} {rewriter}")
    done, warnings, size = int(checkpoints.read(SOURCE).get("batches", ("0", ""))[0]), list[str](), 0
    database.execute(f"SET NAMES {dump.charset}")
    for name, table in {} if done else old.schema.tables.items():
        on_progress(f"Creating the table {name}")
        warnings += tables.create_table(database, name, table)
    wanted = (one for one in dump.read_statements() if isinstance(one, Rows) and one.table in old.schema.tables)
    for number, rows in enumerate(_batch(wanted), 1):
        size += len(rows.values)
        on_progress(f"Loading {rows.table}: {100 * size // (old.size + number)} % of the dump")
        if number > done:
            database.execute("BEGIN")
            warnings += _insert(database, rows, rewriter.rewrite_rows(rows.values))
            checkpoints.write(SOURCE, {"batches": (str(number), "")})
            database.execute("COMMIT")
    if dump.digest != digest:
        checkpoints.delete(SOURCE)
        raise build_source_error(dump.name, "it has changed while it was loaded", "Run the same command again.")
    warnings += tables.create_views(database, old.schema.views)
    for option in RESTORED_OPTIONS:
        value, table_name = quote(old.options.get(option, "").encode()).decode(), quote_name(f"{old.prefix}options")
        database.execute(f"UPDATE {table_name} SET option_value = {value} WHERE option_name = '{option}'")
    return warnings


def _batch(statements: Iterable[Rows]) -> Iterator[Rows]:
    """Join the rows of a table into statements of about 1 MiB. In Galera, a commit costs as much as a hundred rows."""
    head, parts, size = ("", b""), list[bytes](), 0
    for rows in statements:
        if parts and ((rows.table, rows.columns) != head or size + len(rows.values) > CHUNK):
            yield Rows(*head, b",".join(parts))
            parts, size = [], 0
        head, size = (rows.table, rows.columns), size + len(rows.values)
        parts.append(rows.values)
    if parts:
        yield Rows(*head, b",".join(parts))


def _insert(database: ShopDatabase, rows: Rows, values: bytes) -> list[str]:
    """Insert rows. Return a warning if the database has altered a value."""
    database.subject = f"table {rows.table}"
    if not database.execute(b"INSERT INTO %s %s VALUES %s" % (quote_name(rows.table).encode(), rows.columns, values)):
        return []
    altered = [text for _, code, text in database.query("SHOW WARNINGS") if code in ALTERED]
    return [f"A value in {rows.table} was altered: {text.partition(' at row ')[0]}." for text in altered[:1]]
