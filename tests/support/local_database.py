"""Root access to a MariaDB or MySQL server that a test runs."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pymysql


@dataclass
class LocalDatabase:
    """A server whose socket is `home`/socket."""

    home: Path

    def connect(self) -> "pymysql.Connection[Any]":
        """Return a session as root, with autocommit. To offer TLS, PyMySQL would load all of the system's CAs."""
        return pymysql.connect(unix_socket=str(self.home / "socket"), user="root", autocommit=True, ssl_disabled=True)

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Run one statement as root and return its rows."""
        with self.connect() as connection, connection.cursor() as cursor:
            cursor.execute(sql)
            return list(cursor.fetchall())
