"""The binlog format: finding whole transactions in a file."""

import mmap
import os
import struct
import uuid
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

SEGMENT_BYTES = 16 << 20  # of binlog; a larger transaction gets its own segment

# The binlog format, from the manuals of MariaDB and MySQL. An event's header has its time, type and size.
MAGIC, HEADER = b"\xfebin", struct.Struct("<IB4xI6x")
QUERY, ROTATE, XID, MYSQL_GTID, XA_PREPARE, MARIADB_GTID = 2, 4, 16, 33, 38, 162
IN_USE_AT = 21  # offset of the flag that marks a file as open
STANDALONE = 1  # flag of MariaDB's GTID event: one statement without a COMMIT


@dataclass(frozen=True)
class Transaction:
    """A whole transaction in a binlog file. `number` is None unless it is one of the cluster."""

    start: int
    end: int
    at: int  # Unix time
    number: int | None


def identify(path: Path) -> str:
    """Return the inode and the creation time in the first event; "" if the file is gone or still empty."""
    with suppress(FileNotFoundError, struct.error), path.open("rb") as file:
        at, _, size = HEADER.unpack_from(file.read(len(MAGIC) + HEADER.size), len(MAGIC))
        status = os.fstat(file.fileno())
        return f"{status.st_ino}:{at}" if status.st_size >= len(MAGIC) + size else ""
    return ""


def scan(data: mmap.mmap, offset: int, cluster: str) -> tuple[list[Transaction], int, bool]:
    """Return (whole transactions from `offset`, where the next scan starts, whether the file ends with a rotation).

    Stop after SEGMENT_BYTES, and before a rotation: the next file may not exist yet.
    """
    found, position, done = list[Transaction](), offset, offset
    begun: Transaction | None = None
    in_block = False  # the transaction ends with a COMMIT, not with its first statement
    while position + HEADER.size <= len(data) and done - offset < SEGMENT_BYTES:
        at, kind, size = HEADER.unpack_from(data, position)
        body, end = position + HEADER.size, position + size
        if kind == ROTATE or size < HEADER.size or end > len(data):  # or being written, or cut off by a crash
            return found, done, kind == ROTATE
        ends = kind in (XID, XA_PREPARE)
        if kind in (MARIADB_GTID, MYSQL_GTID):
            begun = Transaction(position, 0, at, read_number(kind, data[body:end], cluster))
            in_block = kind == MARIADB_GTID and not data[body + 12] & STANDALONE
        elif kind == QUERY:
            statement = read_statement(data[body:end])
            in_block |= statement == b"BEGIN" or statement.endswith(b" START TRANSACTION")
            ends = not in_block or statement in (b"COMMIT", b"ROLLBACK")
        if begun and ends:
            found.append(replace(begun, end=end))
            begun = None
        position, done = end, done if begun else end
    return found, done, False


def read_number(kind: int, body: bytes, cluster: str) -> int | None:
    """Return the sequence number in a GTID event, or None for a transaction that only this node has."""
    if kind == MARIADB_GTID:
        number, domain = struct.unpack_from("<QI", body)
        return None if domain else int(number)
    own = uuid.UUID(cluster).bytes  # some versions of Percona invert it
    return int(struct.unpack_from("<Q", body, 17)[0]) if body[1:17] in (own, bytes(255 - x for x in own)) else None


def read_statement(body: bytes) -> bytes:
    """Return the statement in a query event, which ends with a checksum."""
    database, variables = struct.unpack_from("<8xB2xH", body)
    return body[13 + variables + database + 1 : -4]
