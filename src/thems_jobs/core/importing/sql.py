"""SQL as exporters write it: splitting a dump into statements, reading rows, and adapting tables to Galera.

Everything is bytes, because a dump may have any encoding, and raw binary data in its strings.
"""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import lru_cache

MAX_STATEMENT = 64 << 20  # bytes; the cluster's max_allowed_packet
CHUNK = 1 << 20


def _repeat(*choices: bytes) -> bytes:
    """Return a possessive loop. Before Python 3.11.5, one that fails within a round needs the atomic group."""
    return b"(?:(?>" + b"|".join(choices) + b"))*+"


STRING = b"'" + _repeat(rb"[^'\\]++", rb"\\.", b"''") + b"'"
QUOTED = b'"' + _repeat(rb'[^"\\]++', rb"\\.") + b'"|`[^`]*+`'
NAME = rb"(`(?:[^`]|``)+`|[\w$]+)"
_COMMENT = rb"/\*(?:M!999999|(?!M?!)).*?\*/|(?:--(?=\s)|\#)[^\n]*+\n"  # /*! and /*M! are executed, but for the sandbox
_LEAD = re.compile(_repeat(rb"[\s;]++", _COMMENT), re.DOTALL)
_TOKENS = (rb"""[^;'"`/\#-]++""", STRING, QUOTED, _COMMENT, rb"/(?!\*(?!M?!))", rb"-(?!-\s)")
_STATEMENT = re.compile(_repeat(*_TOKENS) + b";", re.DOTALL)
_DELIMITED = re.compile(rb"DELIMITER ;\r?\n|DELIMITER .*?\nDELIMITER ;\r?\n", re.DOTALL)
_INSERT = re.compile(
    rb"(?:INSERT|REPLACE)(?:\s+IGNORE|\s+DELAYED)*\s+INTO\s+%s\s*(\((?:`[^`]*`|[^)`])*\))?\s*VALUES\s*" % NAME,
    re.IGNORECASE,
)
_ONE_LINE = _repeat(rb"""[^;'"`/\#\n]++""", b"'" + _repeat(rb"[^'\\\n]++", rb"\\[^\n]") + b"'")
_FIELD = re.compile(rb"(%s)|([^\s,()']+)|(\))" % STRING, re.DOTALL)
_ESCAPE = re.compile(rb"\\(.)|''", re.DOTALL)
_ESCAPES = {b"0": b"\0", b"b": b"\b", b"n": b"\n", b"r": b"\r", b"t": b"\t", b"Z": b"\x1a", b"%": rb"\%", b"_": rb"\_"}
# MyISAM's and Aria's options, paths of the old server, and MySQL's version comment, which MariaDB skips.
_TABLE_OPTION = re.compile(
    rb"(?P<engine>\b(?:ENGINE|TYPE) ?= ?\w+)|(?P<invisible>/\*!80023 INVISIBLE \*/)"
    rb"|(?P<dropped>ROW_FORMAT=(?:FIXED|PAGE)"
    rb"|(?:PAGE_CHECKSUM|CHECKSUM|TRANSACTIONAL|DELAY_KEY_WRITE|PACK_KEYS)=\d|(?:DATA|INDEX) DIRECTORY='[^']*')"
    rb"|DEFAULT CHARSET=(?P<charset>utf8\w*)\b(?! COLLATE)|%s|%s" % (STRING, QUOTED),
    re.DOTALL,
)
_DEFINER = re.compile(rb"DEFINER ?= ?(?:`[^`]*`|'[^']*'|[\w.%-]+)(?:@(?:`[^`]*`|'[^']*'|[\w.%-]+))?")


@dataclass(frozen=True)
class Rows:
    """The rows of INSERT statements. `columns` is b"" or the list in parentheses; `values` is `(…),(…)`."""

    table: str
    columns: bytes
    values: bytes


def split_dump(read: Callable[[int], bytes]) -> Iterator[Rows | bytes]:
    """Yield a dump's rows, and its other statements without the semicolon. A DELIMITER block is one statement.

    `read` returns up to that many bytes, and b"" at the end. Raise ValueError for an incomplete or oversized statement.
    """
    data, at, has_ended = b"", 0, False
    while True:
        start = _LEAD.match(data, at).end()  # type: ignore[union-attr]  # it matches the empty string
        if found := _take_statement(data, start):
            statement, at = found
            yield statement
        elif has_ended:
            if start < len(data):
                raise ValueError("it ends within a statement")
            return
        elif len(data) - start > MAX_STATEMENT:
            raise ValueError(f"it has a statement of more than {MAX_STATEMENT >> 20} MiB")
        else:
            more = read(max(CHUNK, (len(data) - at) // 2))
            data, at, has_ended = data[at:] + (more or b"\n"), 0, not more


def _take_statement(data: bytes, start: int) -> tuple[Rows | bytes, int] | None:
    """Return the statement at `start` and its end, or None if `data` does not have all of it."""
    if data.startswith(b"DELIMITER ", start):
        block = _DELIMITED.match(data, start)
        return (block[0], block.end()) if block else None
    if not (found := _STATEMENT.match(data, start)):
        return None
    end = found.end()
    if not (head := _INSERT.match(data, start, end)):
        return data[start : end - 1], end
    if end - start < CHUNK // 16:  # some exporters write a statement per row: take the following lines at once
        more = _compile_lines(head[0]).match(data, end, end + CHUNK)[0]  # type: ignore[index]
        values = data[head.end() : end - 1] + (b";" + more).replace(b";\n" + head[0], b",")[:-1]
        return Rows(unquote_name(head[1]), head[2] or b"", values), end + len(more)
    return Rows(unquote_name(head[1]), head[2] or b"", data[head.end() : end - 1]), end


@lru_cache(1)
def _compile_lines(head: bytes) -> re.Pattern[bytes]:
    return re.compile(_repeat(b"\n" + re.escape(head) + _ONE_LINE + b";"))


def parse_rows(values: bytes) -> Iterator[list[bytes]]:
    """Yield the fields of each row in `(…),(…)`. Strings are unescaped; NULL and numbers are as written."""
    row = list[bytes]()
    for text, word, is_end in _FIELD.findall(values):
        if is_end:
            yield row
            row = []
        elif not word.startswith(b"_"):  # not a character set introducer
            row.append(unquote(text) if text else word)


def unquote(literal: bytes) -> bytes:
    """Return the value of a string literal in single quotes."""
    return _ESCAPE.sub(lambda found: _ESCAPES.get(found[1], found[1] or b"'"), literal[1:-1])


def quote(value: bytes) -> bytes:
    """Return a string literal, exactly as the SQL function QUOTE() does."""
    escaped = value.replace(b"\\", rb"\\").replace(b"'", rb"\'").replace(b"\0", rb"\0").replace(b"\x1a", rb"\Z")
    return b"'" + escaped + b"'"


def unquote_name(name: bytes) -> str:
    """Return an identifier without its backticks."""
    return (name[1:-1].replace(b"``", b"`") if name.startswith(b"`") else name).decode(errors="replace")


def quote_name(name: str) -> str:
    """Return an identifier in backticks."""
    return f"`{name.replace('`', '``')}`"


def convert_table(definition: bytes) -> bytes:
    """Return a CREATE TABLE statement for InnoDB. It names the collation, whose default differs between versions."""

    def convert(found: re.Match[bytes]) -> bytes:
        if found["charset"]:
            return found[0] + b" COLLATE=" + found["charset"] + b"_general_ci"
        changes = {"engine": b"ENGINE=InnoDB", "invisible": b"INVISIBLE", "dropped": b""}
        return changes.get(found.lastgroup or "", found[0])

    return _TABLE_OPTION.sub(convert, definition)


def find_engine(definition: bytes) -> str:
    """Return the storage engine that a CREATE TABLE statement names; InnoDB if it names none."""
    named = [found["engine"] for found in _TABLE_OPTION.finditer(definition) if found["engine"]]
    return named[0].partition(b"=")[2].strip().decode() if named else "InnoDB"


def convert_view(definition: bytes) -> bytes:
    """Return a CREATE VIEW statement without a definer, which only an administrator may set."""
    return _DEFINER.sub(b"", definition, count=1)
