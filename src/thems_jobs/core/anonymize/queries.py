"""The SQL that anonymizes a shop. The database server masks the rows, so customers' data never leaves it.

The client runs with --batch, which escapes backslashes, newlines, tabs and NULs as an SQL string does. So each row of
`build_export` is one line, and valid SQL once its quotes are doubled.
"""
# ruff: noqa: S608 - names are quoted, and values are literals of `_quote`

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from thems_jobs.core.importing.sql import quote, quote_name
from thems_jobs.core.schema.anonymize import DROP, EMPTY, KEEP, KEYED_TABLES, LEAVE_OUT, ORDER, Rules, group_keys

COLUMNS_QUERY = (
    "SELECT HEX(c.table_name), HEX(c.column_name), c.data_type FROM information_schema.columns c"
    " WHERE c.table_schema = DATABASE() AND c.extra NOT REGEXP '(VIRTUAL|STORED) GENERATED' AND BINARY c.table_name IN"
    " (SELECT BINARY table_name FROM information_schema.tables WHERE table_schema = DATABASE()"
    " AND table_type <> 'VIEW') ORDER BY 1, c.ordinal_position;"
)
# The first character of a line of the export. A row begins with its parenthesis.
TABLE, OPTION, UNKNOWN, END = "T", "O", "?", "E"
NAMES = ("Ada", "Bruno", "Clara", "Dario", "Elena", "Felix", "Greta", "Hugo", "Ines", "Jonas", "Kira", "Leon", "Mila")
DOMAIN = "example.invalid"  # RFC 2606
_DIGEST = "LEFT(SHA2(CONCAT(@key, LOWER(CONVERT({0} USING utf8mb4))), 256), 16)"
_FAKES = {
    "blank": "''",
    "hash": _DIGEST,
    "name": f"ELT(1 + CRC32({_DIGEST}) % {len(NAMES)}, {', '.join(map(repr, NAMES))})",
    # A coupon names its users by ID or by address.
    "email": f"IF({{0}} REGEXP '^[0-9]+$', CONCAT({{0}} + 0), CONCAT({_DIGEST}, '@{DOMAIN}'))",
    "text": "'Lorem ipsum dolor sit amet.'",
}
_ORDER_COLUMNS = {"post_content": "blank", "post_excerpt": "text"}  # of an order that is a post
_BINARY, _TEXT = ("blob", "binary", "bit", "geometry", "point", "polygon", "linestring"), ("char", "text", "json")


@dataclass(frozen=True)
class Table:
    """A table with its columns' data types. `short` is its name without the shop's prefix; "" if it lacks that."""

    name: str
    short: str
    columns: Mapping[str, str]

    @property
    def sql(self) -> str:
        """Its name as an identifier."""
        return quote_name(self.name)


def parse_tables(lines: Sequence[bytes], prefix: str) -> list[Table]:
    """Return the tables in the output of COLUMNS_QUERY. Raise ValueError."""
    found = dict[str, dict[str, str]]()
    for line in lines:
        table, column, kind = line.decode().split()
        found.setdefault(bytes.fromhex(table).decode(), {})[bytes.fromhex(column).decode()] = kind
    return [Table(name, name[len(prefix) :] if name.startswith(prefix) else "", own) for name, own in found.items()]


def list_unknown_columns(rules: Rules, table: Table) -> list[str]:
    """Return the columns with text or bytes that a table's masks do not name. An export leaves them blank."""
    masks = rules.tables.get(table.short)
    free = (name for name, kind in table.columns.items() if kind.endswith((*_TEXT, *_BINARY)) and kind != "bit")
    return [name for name in free if name not in masks] if isinstance(masks, dict) else []


def build_export(rules: Rules, tables: Sequence[Table], key: bytes) -> str:
    """Return a script that prints each table's definition and its masked rows, from one snapshot.

    Equal values get equal fakes, which only the random `key` could link to them.
    """
    script = [_build_settings(key), "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"]
    for number, table in enumerate(tables):
        script += [f"SELECT '{TABLE}{number}'", f"SHOW CREATE TABLE {table.sql}", *_select_rows(rules, table)]
    return ";\n".join([*script, f"SELECT '{END}';\n"])


def _build_settings(key: bytes) -> str:
    return f"SET @key = X'{key.hex()}', sql_mode = '', time_zone = '+00:00', net_write_timeout = 3600"


def _select_rows(rules: Rules, table: Table) -> Iterator[str]:
    """Yield the query for a table's lines, unless it has no rule or stays empty."""
    rule, section = rules.tables.get(table.short), KEYED_TABLES.get(table.short)
    if section == "post_types":
        yield _select_posts(rules, table)
    elif section == "options":
        yield _select_options(rules, table, _format_row(table, {}))
    elif section == "post_meta":
        kinds = {ORDER: _format_meta(table, rules.order_meta), KEEP: _format_meta(table, rules.post_meta, copies=True)}
        line = _choose_by_post(rules, lambda kind: kinds.get(kind, "''"))
        yield f"SELECT {line} FROM {_join_posts(table)}"
    elif section:
        yield f"SELECT {_format_meta(table, getattr(rules, section))} FROM {table.sql} t"
    elif rule not in (None, EMPTY, LEAVE_OUT):
        masks = rule | dict.fromkeys(list_unknown_columns(rules, table), "blank") if isinstance(rule, dict) else {}
        yield f"SELECT {_format_row(table, _mask_columns(table, masks))} FROM {table.sql} t"


def _select_posts(rules: Rules, table: Table) -> str:
    """Return the query for the posts. One of an unknown type is copied, after a line that reports its type."""
    kept, order = (_format_row(table, _mask_post(table, is_order)) for is_order in (False, True))
    unknown = f"CONCAT('{UNKNOWN}', HEX(t.post_type), {kept})"
    line = _choose("t.post_type", rules.post_types, lambda rule: {KEEP: kept, ORDER: order}.get(rule, "''"), unknown)
    return f"SELECT {line} FROM {table.sql} t"


def _select_options(rules: Rules, table: Table, kept: str) -> str:
    """Return the query for the options. Those without a rule are marked, because their secrets must be removed."""
    marked = f"CONCAT('{OPTION}', {_format_row(table, {})})"
    line = _choose("t.option_name", rules.options, lambda rule: kept if rule == KEEP else "''", marked)
    return f"SELECT {line} FROM {table.sql} t"


def _format_meta(table: Table, section: Mapping[str, str], copies: bool = False) -> str:
    """Return the expression for the line of a meta row. Without a rule, the line only reports its key.

    With `copies`, such a row is copied instead. If it may hold an email address, it is marked like an option.
    """

    def format_row(rule: str) -> str:
        return "''" if rule == DROP else _format_row(table, _mask_columns(table, {"meta_value": rule}))

    mark = f"IF(t.meta_key IS NOT NULL AND t.meta_value LIKE '%@%', '{OPTION}', '')"
    unknown = f"CONCAT({mark}, {format_row(KEEP)})" if copies else f"CONCAT('{UNKNOWN}', HEX(IFNULL(t.meta_key, '')))"
    return _choose("t.meta_key", section, format_row, unknown)


def _format_row(table: Table, masked: Mapping[str, str]) -> str:
    """Return the expression for a row as SQL. `masked` has the expressions that replace columns."""
    values = []
    for name, kind in table.columns.items():
        value = masked.get(name, f"t.{quote_name(name)}")
        if kind.endswith(_BINARY):
            value = f"LPAD(HEX({value}), 16, '0')" if kind == "bit" else f"HEX({value})"
            values.append(f"IFNULL(CONCAT('X''', {value}, ''''), 'NULL')")
        else:
            text = f"REPLACE(CONVERT({value} USING utf8mb4), '''', '''''')"
            values.append(f"IF(t.{quote_name(name)} IS NULL, 'NULL', CONCAT('''', {text}, ''''))")
    return "CONCAT('(', " + ", ',', ".join(values) + ", ')')"


def _mask_columns(table: Table, masks: Mapping[str, str]) -> dict[str, str]:
    """Return the expression for each masked column that the table has. Empty values and NULLs stay."""
    columns = {name: f"t.{quote_name(name)}" for name, mask in masks.items() if name in table.columns and mask != KEEP}
    return {
        name: f"CASE LENGTH({column}) > 0 WHEN TRUE THEN {_FAKES[masks[name]].format(column)} WHEN FALSE THEN '' END"
        for name, column in columns.items()
    }


def _mask_post(table: Table, is_order: bool) -> dict[str, str]:
    """Return the masked columns of a post. An order's password is its order key."""
    return _mask_columns(table, {"post_password": "hash"} | (_ORDER_COLUMNS if is_order else {}))


def _join_posts(meta: Table) -> str:
    return f"{meta.sql} t LEFT JOIN {quote_name(meta.name.removesuffix('meta') + 's')} p ON p.ID = t.post_id"


def _choose_by_post(rules: Rules, result: Callable[[str], str]) -> str:
    """Return `result` of the rule for the post `p`. Meta data without a post may be that of an order."""
    kind = f"IF(p.ID IS NULL, '{ORDER}', {_choose('p.post_type', rules.post_types, _quote, _quote(KEEP))})"
    return f"CASE {kind} WHEN '{ORDER}' THEN {result(ORDER)} WHEN '{KEEP}' THEN {result(KEEP)} ELSE {result(DROP)} END"


def _choose(column: str, section: Mapping[str, str], result: Callable[[str], str], default: str) -> str:
    """Return the expression that is `result` of the first rule whose key matches a column, or else `default`."""
    cases = []
    for rule, keys in group_keys(section):
        pattern = keys[0].translate({ord(sign): f"!{sign}" for sign in "!%_"}).replace("*", "%")
        test = f"LIKE {_quote(pattern)} ESCAPE '!'" if "*" in keys[0] else f"IN ({', '.join(map(_quote, keys))})"
        cases.append(f"WHEN {column} {test} THEN {result(rule)}")
    return f"CASE {' '.join(cases)} ELSE {default} END" if cases else default


def _quote(text: str) -> str:
    return quote(text.encode()).decode()


def build_scrub(rules: Rules, tables: Sequence[Table], key: bytes) -> str:
    """Return a script that applies the rules in place, and then prints the options whose secrets must be removed.

    What has no rule stays, and so do the tables that are only left out: a migration must meet the real data.
    """
    script = [_build_settings(key), "SET foreign_key_checks = 0"]
    for table in sorted(tables, key=lambda table: table.short != "postmeta"):  # it needs the posts
        script += _scrub_table(rules, table)
    script += [_select_options(rules, table, "''") for table in tables if table.short == "options"]
    return ";\n".join([*script, ""])


def _scrub_table(rules: Rules, table: Table) -> Iterator[str]:
    rule, section = rules.tables.get(table.short), KEYED_TABLES.get(table.short)
    alone = f"{table.sql} t"
    if section == "post_types":
        yield _delete_rows(alone, "t.post_type", rules.post_types)
        is_order = _choose("t.post_type", rules.post_types, lambda rule: str(rule == ORDER), "FALSE")
        yield from _update_rows(alone, _mask_columns(table, _ORDER_COLUMNS), is_order)
        yield from _update_rows(alone, _mask_post(table, is_order=False), "t.post_password <> ''")
    elif section == "options":
        yield _delete_rows(alone, "t.option_name", rules.options)
    elif section == "post_meta":
        yield f"DELETE t FROM {_join_posts(table)} WHERE {_choose_by_post(rules, lambda kind: str(kind == DROP))}"
        for kind, own in ((ORDER, rules.order_meta), (KEEP, rules.post_meta)):
            is_of_kind = _choose_by_post(rules, lambda found, kind=kind: str(found == kind))  # type: ignore[misc]
            yield from _scrub_meta(table, _join_posts(table), own, is_of_kind)
    elif section:
        yield from _scrub_meta(table, alone, getattr(rules, section))
    elif rule == EMPTY:
        yield f"TRUNCATE TABLE {table.sql}"
    elif isinstance(rule, dict):
        yield from _update_rows(alone, _mask_columns(table, rule))


def _scrub_meta(table: Table, source: str, section: Mapping[str, str], condition: str = "TRUE") -> Iterator[str]:
    def mask(rule: str) -> str:
        return _mask_columns(table, {"meta_value": KEEP if rule == DROP else rule}).get("meta_value", "NULL")

    yield f"{_delete_rows(source, 't.meta_key', section)} AND {condition}"
    is_masked = _choose("t.meta_key", section, lambda rule: str(rule not in (KEEP, DROP)), "FALSE")
    value = _choose("t.meta_key", section, mask, "NULL")
    yield from _update_rows(source, {"meta_value": value}, f"{is_masked} AND {condition}")


def _delete_rows(source: str, column: str, section: Mapping[str, str]) -> str:
    return f"DELETE t FROM {source} WHERE {_choose(column, section, lambda rule: str(rule == DROP), 'FALSE')}"


def _update_rows(source: str, values: Mapping[str, str], condition: str = "TRUE") -> Iterator[str]:
    if changes := ", ".join(f"t.{quote_name(name)} = {value}" for name, value in values.items()):
        yield f"UPDATE {source} SET {changes} WHERE {condition}"
