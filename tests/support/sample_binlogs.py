"""Binlog files in MariaDB's format, for tests that need no server. Their checksums are zero."""

import struct

from thems_jobs.core.roles.database.binlog import MAGIC, Transaction, split_transactions

AT = 1_800_000_000


def build_event(kind: int, body: bytes, at: int = AT) -> bytes:
    return struct.pack("<IBIIIH", at, kind, 1, 19 + len(body) + 4, 0, 0) + body + bytes(4)


START = MAGIC + build_event(15, bytes(100))  # with a format description


def build_query(statement: str, at: int = AT) -> bytes:
    return build_event(2, struct.pack("<8xB2xH", 4, 0) + b"shop\0" + statement.encode(), at)


def build_deletion(table: str, rows: int) -> bytes:
    """Return the events that delete rows of a table in `shop` whose only column is an INT."""
    table_map = bytes(8) + b"\4shop\0" + bytes([len(table)]) + table.encode() + b"\0\1\3\0\0"
    return build_event(19, table_map) + build_event(25, bytes(8) + b"\1\1" + bytes(5) * rows)


def build_transaction(gtid: int, at: int, events: bytes = b"", xid: int | None = None) -> Transaction:
    """Return a transaction with a COMMIT. Its Xid is by default its GTID."""
    begin = build_event(162, struct.pack("<QIB6x", gtid, 0, 0), at)
    return split_transactions(START + begin + events + build_event(16, struct.pack("<Q", xid or gtid), at))[0]


def build_statement(gtid: int, at: int, statement: str) -> Transaction:
    """Return a statement without a COMMIT, such as a schema change."""
    begin = build_event(162, struct.pack("<QIB6x", gtid, 0, 1), at)
    return split_transactions(START + begin + build_query(statement, at))[0]
