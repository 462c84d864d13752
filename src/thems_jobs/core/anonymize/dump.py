"""Turning the lines of an export into an SQL dump, and into a report of what had no rule."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from thems_jobs.core.anonymize.options import mask_option
from thems_jobs.core.anonymize.queries import END, OPTION, TABLE, UNKNOWN, Table, list_unknown_columns
from thems_jobs.core.importing import sql
from thems_jobs.core.schema.anonymize import KEYED_TABLES, Rules

HEAD = (
    b"-- An anonymized dump, by thems-jobs\n"
    b"SET NAMES utf8mb4;\nSET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '+00:00', foreign_key_checks = 0;\n"
)
TAIL = b"\n-- Dump completed\n"
STATEMENT_BYTES = 1 << 19  # a longer row gets a statement of its own
MAX_NAMES = 40  # of one kind in the report
# The default collations of MariaDB 11.5 and MySQL 8, which the other one lacks. WordPress prefers the replacement.
_OWN_COLLATION = re.compile(rb"\b(utf8mb[34])_(?:\w+_)?(?:uca1400|0900)_\w+")
_ROW, _OPTION, _TABLE, _UNKNOWN, _END = (ord(sign) for sign in ("(", OPTION, TABLE, UNKNOWN, END))
_OUTCOMES = {
    "tables": "Tables without a rule are empty",
    "columns": "Columns without a rule are blank",
    "order_meta": "Meta keys of orders without a rule are left out",
    "user_meta": "Meta keys of users without a rule are left out",
    "comment_meta": "Meta keys of comments without a rule are left out",
    "post_types": "Post types without a rule are copied as they are",
    "unused": "These rules of the site manifest match nothing",
}


@dataclass
class Report:
    """The names that no rule covers, by kind; at most one more than MAX_NAMES of each."""

    names: dict[str, set[str]] = field(default_factory=dict)

    def add(self, kind: str, name: str) -> None:
        """Note a name. The shop has chosen it, so nothing that could format a message stays."""
        if len(known := self.names.setdefault(kind, set())) <= MAX_NAMES:
            known.add(re.sub(r"[^\w ./:-]", "?", name)[:80])

    def describe(self) -> list[str]:
        """Return a sentence for each kind."""
        return [
            f"{outcome}: {', '.join(names[:MAX_NAMES])}{' and more' if names[MAX_NAMES:] else ''}."
            for kind, outcome in _OUTCOMES.items() if (names := sorted(self.names.get(kind, ())))
        ]  # fmt: skip


def check_schema(rules: Rules, own: Rules, tables: Sequence[Table]) -> Report:
    """Return the tables and columns without a rule, and the missing ones that the site manifest's rules `own` name."""
    report, found = Report(), {table.short: table for table in tables}
    for table in tables:
        if table.short not in (*rules.tables, *KEYED_TABLES):
            report.add("tables", table.short or table.name)
        for column in list_unknown_columns(rules, table):
            report.add("columns", f"{table.short}.{column}")
    for name, rule in own.tables.items():
        if name not in found:
            report.add("unused", name)
        elif isinstance(rule, dict):
            for column in rule.keys() - found[name].columns.keys():
                report.add("unused", f"{name}.{column}")
    return report


def convert_export(
    lines: Iterable[bytes], tables: Sequence[Table], report: Report, rewrite: Callable[[bytes], bytes]
) -> Iterator[bytes]:
    """Yield the dump for the output of `build_export`. `rewrite` gets the rows of each statement.

    Raise ValueError if the output is cut short, or a row exceeds the server's max_allowed_packet.
    """
    yield HEAD
    table, rows, size, source = Table("", "", {}), list[bytes](), 0, iter(lines)
    for line in source:
        row = line if line[0] == _ROW else _take_row(line, table, report)
        if rows and (row is None or size + len(row) > STATEMENT_BYTES):
            names = ",".join(map(sql.quote_name, table.columns))
            yield f"INSERT INTO {table.sql} ({names}) VALUES\n".encode() + rewrite(b",".join(rows)) + b";\n"
            rows, size = [], 0
        if row:
            rows.append(row)
            size += len(row)
        elif line[0] == _TABLE:
            table = tables[int(line[1:])]
            yield _format_definition(table, next(source, b""))
        elif line[0] == _END:
            yield TAIL
            return
    raise ValueError("its end is missing")


def _take_row(line: bytes, table: Table, report: Report) -> bytes | None:
    """Return the row in a line that is no plain row: b"" if it is left out, None at the end of a table."""
    if line[0] == _OPTION:
        return (
            b"(" + b",".join(map(sql.quote, mask_option_row(line, 2 if table.short == "postmeta" else 1)[1])) + b")\n"
        )
    if line[0] == _UNKNOWN:
        name, parenthesis, rest = line[1:].partition(b"(")
        kind = "order_meta" if table.short == "postmeta" else KEYED_TABLES[table.short]
        report.add(kind, bytes.fromhex(name.decode()).decode(errors="replace"))
        return parenthesis + rest
    if line[0] in (_TABLE, _END):
        return None
    if line.strip():
        raise ValueError(f"a row of {table.name} is larger than max_allowed_packet")
    return b""


def mask_option_row(line: bytes, ids: int = 1) -> tuple[bool, list[bytes]]:
    """Return whether a marked line had a secret or an email address, and its fields without them.

    `ids` is the number of fields before its name and value.
    """
    (fields,) = sql.parse_rows(line[1:])
    name, value, *rest = fields[ids:]
    masked = mask_option(name, value)
    return masked != value, [*fields[:ids], name, masked, *rest]


def _format_definition(table: Table, line: bytes) -> bytes:
    """Return the statements that create a table on MariaDB and on MySQL, from its line of SHOW CREATE TABLE."""
    definition = sql.unquote(b"'" + line.rstrip(b"\n").partition(b"\t")[2].replace(b"'", b"''") + b"'")
    portable = _OWN_COLLATION.sub(rb"\1_unicode_520_ci", sql.convert_table(definition))
    return f"\nDROP TABLE IF EXISTS {table.sql};\n".encode() + portable + b";\n"
