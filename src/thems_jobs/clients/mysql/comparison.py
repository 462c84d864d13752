"""Comparison of two Galera members' data while the cluster takes writes.

Two members cannot be read at one GTID without pausing one. So they are read in turns, each time with a causal read:
every read then sees a later GTID than the read before. A concurrent write can explain a difference between two reads,
but not one that keeps its direction turn after turn. The same row would have to be inserted and deleted in step with
the reads.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass

from thems_jobs.clients.mysql.connection import Session, get_error_code
from thems_jobs.core.importing.sql import quote_name
from thems_jobs.errors import Unreachable

NEWEST_ROWS = 200  # compared in each table that has an auto-increment column
TURNS = 16  # a difference must last this long. TRUNCATE reuses row IDs, so two turns would not prove it
# Errors: unknown column, unknown table, deadlock (replicated DDL aborts a read), table definition has changed.
CHANGED_MEANWHILE = (1054, 1146, 1213, 1412)

Suspects = Mapping[str, Collection[int]]  # row IDs by table


@dataclass(frozen=True)
class Table:
    """A table's column definitions, and the auto-increment values of the rows that were asked for."""

    columns: str
    rows: frozenset[int]


@dataclass(frozen=True, order=True)
class Difference:
    """How a table on the new member differs. `row` is an auto-increment value; None if the whole table differs."""

    table: str
    what: str
    row: int | None = None


Reader = Callable[[Suspects | None], Mapping[str, Table]]  # `read_tables` on one member, after it has caught up


def compare_members(read_source: Reader, read_new: Reader) -> tuple[str, ...]:
    """Return one phrase for each lasting way in which a table of the new member differs from the source's."""
    differences = _list_differences(read_source(None), read_new(None))
    for _ in range(TURNS):
        if not differences:
            break
        suspects = dict[str, list[int]]()
        for one in differences:
            suspects.setdefault(one.table, []).extend([] if one.row is None else [one.row])
        differences &= _list_differences(read_source(suspects), read_new(suspects))
    newest = {(one.table, one.what): one.row for one in sorted(differences)}
    return tuple(f"table {table} {what}{'' if row is None else f' {row}'}" for (table, what), row in newest.items())


def _list_differences(source: Mapping[str, Table], new: Mapping[str, Table]) -> set[Difference]:
    found = set[Difference]()
    for name, table in source.items():
        if name not in new:
            found.add(Difference(name, "is missing"))
        elif new[name].columns != table.columns:
            found.add(Difference(name, "has different columns"))
        else:
            found |= {Difference(name, "lacks row", row) for row in table.rows - new[name].rows}
            found |= {Difference(name, "has the extra row", row) for row in new[name].rows - table.rows}
    return found


def read_tables(session: Session, schema: str, suspects: Suspects | None) -> dict[str, Table]:
    """Return a schema's tables by name: with their newest rows, or with those of `suspects` that exist.

    A table that is dropped or altered during the read is left out. Raise Unreachable on any other error.
    """
    columns, counters = dict[str, str](), dict[str, str]()
    for row in session.query(
        "SELECT TABLE_NAME, COLUMN_NAME, COLUMN_TYPE, EXTRA FROM information_schema.COLUMNS "
        "WHERE TABLE_SCHEMA = %s ORDER BY TABLE_NAME, ORDINAL_POSITION",
        [schema],
    ):
        name = str(row["TABLE_NAME"])
        columns[name] = f"{columns.get(name, '')}{row['COLUMN_NAME']} {row['COLUMN_TYPE']}, "
        if "auto_increment" in str(row["EXTRA"]).lower():
            counters[name] = str(row["COLUMN_NAME"])
    tables = {name: Table(text, frozenset()) for name, text in columns.items()}
    for name, counter in counters.items():
        if suspects is not None and not suspects.get(name):
            continue
        column = quote_name(counter)
        which = f"ORDER BY {column} DESC LIMIT {NEWEST_ROWS}"
        if suspects is not None:
            which = f"WHERE {column} IN ({', '.join(map(str, suspects[name]))})"
        try:
            rows = session.query(f"SELECT {column} AS id FROM {quote_name(schema)}.{quote_name(name)} {which}")  # noqa: S608
            tables[name] = Table(columns[name], frozenset(int(row["id"]) for row in rows))
        except Unreachable as error:
            if get_error_code(error) not in CHANGED_MEANWHILE:
                raise
            del tables[name]
    return tables
