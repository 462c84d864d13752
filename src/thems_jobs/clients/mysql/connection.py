"""MySQL-protocol connections with TLS, timeouts and error translation.

Retry policy: a connection that is refused or dropped immediately is retried once; one that times out is not.
Statements are never repeated.
"""

import ssl
import struct
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from socket import SHUT_RDWR, socket
from typing import Any, TypeVar

import pymysql
from pymysql.cursors import DictCursor
from tenacity import retry, retry_if_exception_type, stop_after_attempt, wait_fixed

from thems_jobs.errors import Unreachable, UsageError
from thems_jobs.tls import create_context, create_unverified_context

CONNECT_S = 3.0  # connecting within a site takes milliseconds
READ_TIMEOUT_S = 5.0  # read timeout
CUT_AGAIN_S = 0.05
CONCURRENCY = 64
UNCONNECTED = (2003, 2006, 2013)  # client errors: cannot connect, server has gone away, connection lost
NO_SUCH_TABLE = 1146

# Exceptions from pymysql when the peer is not a MySQL server.
_GARBAGE = (struct.error, IndexError, AssertionError, ValueError, TypeError, KeyError, AttributeError)

Row = Mapping[str, Any]
T = TypeVar("T")
TunnelFactory = Callable[[str, int], socket]  # opens a tunnel to (address, port)


@dataclass(frozen=True)
class Account:
    """Login settings. Host names are not verified: connections use IP addresses, and the CA is private."""

    user: str
    port: int
    tls: ssl.SSLContext
    password: str = field(repr=False)
    # SSH tunnel for servers whose certificate has expired or is from another CA; the host key authenticates them.
    # None: such servers are rejected.
    tunnel: TunnelFactory | None = None


def read_password(file: Path) -> str:
    """Return the password stored in a file. Raise UsageError if it cannot be read."""
    try:
        return file.read_text(encoding="utf-8").strip()
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not text"
        raise UsageError("unreadable-file", str(file), [f"it cannot be read: {reason}."]) from error


def read_account(user: str, port: int, password_file: Path, ca_file: Path) -> Account:
    """Return an account from a password file and a CA file. Raise UsageError if either is unusable."""
    password = read_password(password_file)
    remedy = "It must be the certificate of the CA that signs the database nodes' certificates."
    tls = create_context(ca_file, remedy)
    tls.check_hostname = False
    return Account(user, port, tls, password)


class Session:
    """An open connection."""

    def __init__(self, name: str, connection: "pymysql.Connection[Any]") -> None:
        self.name = name
        self._connection = connection

    def query(self, statement: str, values: Sequence[object] = ()) -> list[Row]:
        """Run a query and return its rows as dicts. Raise Unreachable on an error or timeout."""
        with _translated(self.name), self._connection.cursor(DictCursor) as cursor:
            cursor.execute(statement, values or None)
            return list(cursor.fetchall())

    def execute(self, statement: str) -> None:
        """Run a statement. Raise Unreachable unless the server confirms it."""
        with _translated(self.name), self._connection.cursor() as cursor:
            cursor.execute(statement)


def get_error_code(error: Unreachable) -> int:
    """Return the server's error number, or 0 if the error did not come from the server."""
    cause = error.__cause__
    return int(cause.args[0]) if isinstance(cause, pymysql.MySQLError) and cause.args else 0


@contextmanager
def open_session(name: str, address: str, account: Account, limit_s: float, waits_s: float = 0.0) -> Iterator[Session]:
    """Yield a session that is aborted after `limit_s`, even if the server is still sending.

    `waits_s` extends the read timeout for statements that block on purpose. Raise Unreachable if the server does not
    respond, has an untrusted certificate or rejects the login.
    """
    connections: list[pymysql.Connection[Any]] = []
    expired, done = threading.Event(), threading.Event()

    def cut() -> None:
        expired.set()
        while not done.wait(CUT_AGAIN_S):  # a connection that is still being opened has no socket yet
            for connection in connections:
                with suppress(OSError, AttributeError):
                    connection._sock.shutdown(SHUT_RDWR)  # type: ignore[attr-defined]  # close() would wait for it

    timer = threading.Timer(limit_s, cut)
    timer.daemon = True
    timer.start()
    try:
        yield Session(name, _connect(name, address, account, connections, expired, READ_TIMEOUT_S + waits_s))
    except Unreachable as error:
        if expired.is_set():
            raise Unreachable(name, f"it did not finish within {limit_s:g} s.") from error
        raise
    finally:
        timer.cancel()
        done.set()
        for connection in connections:
            with suppress(pymysql.MySQLError, OSError):
                connection.close()  # sends COM_QUIT; without it the server logs a warning


class _NoConnectionError(Unreachable):
    """No statement has been sent yet, so another attempt is safe."""


@retry(
    retry=retry_if_exception_type(_NoConnectionError), stop=stop_after_attempt(2), wait=wait_fixed(0.2), reraise=True
)
def _connect(
    name: str, address: str, account: Account, connections: list["pymysql.Connection[Any]"], expired: threading.Event,
    read_timeout_s: float, tunnel: TunnelFactory | None = None,
) -> "pymysql.Connection[Any]":  # fmt: skip
    host, _, port = address.partition(":")
    connection: pymysql.Connection[Any] = pymysql.Connection(
        host=host, port=int(port or account.port), user=account.user, password=account.password, ssl=account.tls,
        connect_timeout=CONNECT_S, read_timeout=read_timeout_s, write_timeout=READ_TIMEOUT_S, charset="utf8mb4",
        autocommit=True, local_infile=False, defer_connect=True,
    )  # fmt: skip
    connections.append(connection)
    try:
        with _translated(name):
            connection.connect(tunnel(host, int(port or account.port)) if tunnel else None)
    except Unreachable as error:
        cause = error.__cause__
        if account.tunnel and isinstance(getattr(cause, "original_exception", None), ssl.SSLCertVerificationError):
            known = replace(account, tls=create_unverified_context(), tunnel=None)  # SSH authenticates the server
            return _connect(name, address, known, connections, expired, read_timeout_s, account.tunnel)
        final = isinstance(getattr(cause, "original_exception", None), (ssl.SSLError, TimeoutError))
        lost = isinstance(cause, pymysql.OperationalError) and cause.args[0] in UNCONNECTED
        if lost and not final and not expired.is_set():
            raise _NoConnectionError(name, error.detail) from error
        raise
    return connection


@contextmanager
def _translated(name: str) -> Iterator[None]:
    """Translate pymysql and network errors to Unreachable. The messages contain no passwords."""
    try:
        yield
    except (pymysql.MySQLError, OSError) as error:
        raise Unreachable(name, f"{_reason(error)}.") from error
    except _GARBAGE as error:
        raise Unreachable(name, f"it does not speak the MySQL protocol ({type(error).__name__}).") from error


def _reason(error: Exception) -> str:
    """Return the message of a pymysql or network error, without pymysql's wrapping."""
    below = getattr(error, "original_exception", None) or error
    if isinstance(below, ssl.SSLError):
        detail = getattr(below, "verify_message", "") or below.reason or str(below)
        return f"its certificate is not trusted ({detail})"
    if isinstance(below, OSError):
        return below.strerror or str(below) or type(below).__name__
    code, text = (*below.args, "", "")[:2]
    return f"{str(text or 'an error').rstrip('.')} ({code})"


def query_all(hosts: Mapping[str, str], query: Callable[[str, str], T]) -> dict[str, T]:
    """Run a function for all hosts (address by name) in parallel. Wait for all before raising the first error."""
    if not hosts:
        return {}
    with ThreadPoolExecutor(min(CONCURRENCY, len(hosts))) as pool:
        futures = {name: pool.submit(query, name, address) for name, address in hosts.items()}
    return {name: future.result() for name, future in futures.items()}
