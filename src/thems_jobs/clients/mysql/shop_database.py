"""A long session with the shop's database, as the shop's own account: an imported dump gets no other rights."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pymysql

from thems_jobs.clients.mysql.connection import CONNECT_S, NO_SUCH_TABLE, UNCONNECTED, Account
from thems_jobs.core.importing.old_shop import list_prefixes
from thems_jobs.core.roles.database import orders
from thems_jobs.errors import StepFailed, Transient

SUBJECT = "the platform's database"
TIMEOUT_S = 600.0
DISK_FULL = (1021, 1114)
RETRIED = (*UNCONNECTED, 1047, 1213)  # also: the member is not ready; a conflict. A failover causes them
# As mysqldump sets them. Old shops have zero dates and rows with the ID 0.
SETTINGS = "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '+00:00', foreign_key_checks = 0"


class DatabaseError(StepFailed):
    """The database refused a statement. `code` is its error number."""

    def __init__(self, subject: str, code: int, text: str) -> None:
        remedy = "Enlarge the database nodes' disks." if code in DISK_FULL else "Correct this in the old shop."
        remedy += " Then run the same command again."
        super().__init__(subject, f"{text.rstrip('.')[:300]} (error {code}).", remedy, reference="import-failed")
        self.code = code


class ShopDatabase:
    """Methods raise DatabaseError, or Transient if the connection is lost. Errors name `subject`."""

    def __init__(self, connection: "pymysql.Connection[Any]") -> None:
        self._connection, self.subject = connection, SUBJECT

    def execute(self, statement: str | bytes) -> int:
        """Run a statement. Return the number of its warnings."""
        with _translated(self.subject), self._connection.cursor() as cursor:
            cursor.execute(statement)
            return int(cursor.warning_count)

    def query(self, sql: str) -> list[list[Any]]:
        """Return a query's rows. Values are text or None."""
        with _translated(self.subject), self._connection.cursor() as cursor:
            cursor.execute(sql)
            return [[None if one is None else one.decode(errors="replace") for one in row] for row in cursor]

    def count_orders(self) -> tuple[int, int]:
        """Return the number of orders and the highest order ID, of all WordPress installations in the database."""
        found, tables = [(0, 0)], {row[0] for row in self.query("SHOW TABLES")}
        prefixes = {self.query(orders.PREFIX_QUERY)[0][0], *list_prefixes(tables)}
        for query in [query for prefix in prefixes for query in orders.list_queries(prefix)]:
            try:
                count, last = self.query(orders.SUMMARY.format(query))[0]
            except DatabaseError as error:
                if error.code != NO_SUCH_TABLE:
                    raise
            else:
                found.append((int(count), int(last)))
        return sum(count for count, _ in found), max(last for _, last in found)


@contextmanager
def open_shop_database(address: str, name: str, account: Account, timeout_s: float) -> Iterator[ShopDatabase]:
    """Yield a session with the database `name`, through the proxies' VIP."""
    with _translated(SUBJECT):
        connection: pymysql.Connection[Any] = pymysql.Connection(
            host=address, port=account.port, user=account.user, password=account.password, ssl=account.tls,
            database=name, connect_timeout=CONNECT_S, read_timeout=timeout_s, write_timeout=timeout_s,
            charset="utf8mb4", use_unicode=False, conv={}, autocommit=True, local_infile=False, init_command=SETTINGS,
        )  # fmt: skip
    try:
        yield ShopDatabase(connection)
    finally:
        with suppress(pymysql.MySQLError, OSError):
            connection.close()


@contextmanager
def _translated(subject: str) -> Iterator[None]:
    try:
        yield
    except pymysql.MySQLError as error:
        code, text = (*error.args, "", "")[:2]
        if code in RETRIED or not code or not isinstance(code, int):
            raise Transient(subject, f"{text or 'the connection was lost'}.", "See: thems-jobs status") from error
        raise DatabaseError(subject, code, str(text)) from error
