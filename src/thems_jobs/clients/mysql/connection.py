"""One connection to one MySQL-protocol server, over TLS and with a time limit; translates all errors.

The whole retry policy: a connection that is refused or lost at once is tried once more; one that times out is not.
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
from thems_jobs.tls import create_context

CONNECT_S = 3.0  # a machine on the same site takes milliseconds
ANSWER_S = 5.0  # for one answer
CUT_AGAIN_S = 0.05
CONCURRENCY = 64
UNCONNECTED = (2003, 2006, 2013)  # no connection, or one that broke before it could be used

# What pymysql raises when the other side does not speak the protocol.
_GARBAGE = (struct.error, IndexError, AssertionError, ValueError, TypeError, KeyError, AttributeError)

Row = Mapping[str, Any]
T = TypeVar("T")
TunnelFactory = Callable[[str, int], socket]  # given address and port, a way there


@dataclass(frozen=True)
class Account:
    """How to log in. Host names are not verified: we connect by address, and the certificate authority is our own."""

    user: str
    port: int
    authority: ssl.SSLContext
    password: str = field(repr=False)
    # Through SSH, which knows the machine by its host key: to those whose certificate has ended, or is from another
    # authority. None: they count as strangers.
    around: TunnelFactory | None = None


def read_password(file: Path) -> str:
    """Given a file that contains only a password, return the password. Raise UsageError if it cannot be read."""
    try:
        return file.read_text(encoding="utf-8").strip()
    except (OSError, UnicodeDecodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not text"
        raise UsageError("unreadable-file", str(file), [f"it cannot be read: {reason}."]) from error


def read_account(user: str, port: int, password_file: Path, ca_file: Path) -> Account:
    """Given the files of password and authority, return the account. Raise UsageError if one cannot be used."""
    password = read_password(password_file)
    remedy = "It must be the certificate of the authority that signs the database machines' certificates."
    authority = create_context(ca_file, remedy)
    authority.check_hostname = False
    return Account(user, port, authority, password)


class Session:
    """An open connection."""

    def __init__(self, name: str, connection: "pymysql.Connection[Any]") -> None:
        self.name = name
        self._connection = connection

    def query(self, statement: str, values: Sequence[object] = ()) -> list[Row]:
        """Run a query; return all rows by column. Raise Unreachable if there is no answer, or an error."""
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
    """Open a session with one server, and cut it after limit_s, even if the server is still sending.

    `waits_s` is how long the server delays its answer on purpose. Raise Unreachable if no server answers, if it is not
    one of ours, or if it refuses the login.
    """
    connections: list[pymysql.Connection[Any]] = []
    over, done = threading.Event(), threading.Event()

    def cut() -> None:
        over.set()
        while not done.wait(CUT_AGAIN_S):  # a connection that is still being opened has no socket yet
            for connection in connections:
                with suppress(OSError, AttributeError):
                    connection._sock.shutdown(SHUT_RDWR)  # type: ignore[attr-defined]  # close() would wait for it

    timer = threading.Timer(limit_s, cut)
    timer.daemon = True
    timer.start()
    try:
        yield Session(name, _connect(name, address, account, connections, over, ANSWER_S + waits_s))
    except Unreachable as error:
        if over.is_set():
            raise Unreachable(name, f"it did not finish within {limit_s:g} s.") from error
        raise
    finally:
        timer.cancel()
        done.set()
        for connection in connections:
            with suppress(pymysql.MySQLError, OSError):
                connection.close()  # this also tells the server, which would otherwise log a warning


def _unverified_tls_context() -> ssl.SSLContext:
    """Return what encrypts a connection to a machine that we know already."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class _NoConnectionError(Unreachable):
    """No statement has been sent yet, so another attempt is safe."""


@retry(
    retry=retry_if_exception_type(_NoConnectionError), stop=stop_after_attempt(2), wait=wait_fixed(0.2), reraise=True
)
def _connect(
    name: str, address: str, account: Account, connections: list["pymysql.Connection[Any]"], over: threading.Event,
    answer_s: float, around: TunnelFactory | None = None,
) -> "pymysql.Connection[Any]":  # fmt: skip
    host, _, port = address.partition(":")
    connection: pymysql.Connection[Any] = pymysql.Connection(
        host=host, port=int(port or account.port), user=account.user, password=account.password, ssl=account.authority,
        connect_timeout=CONNECT_S, read_timeout=answer_s, write_timeout=ANSWER_S, charset="utf8mb4", autocommit=True,
        local_infile=False, defer_connect=True,
    )  # fmt: skip
    connections.append(connection)
    try:
        with _translated(name):
            connection.connect(around(host, int(port or account.port)) if around else None)
    except Unreachable as error:
        cause = error.__cause__
        if account.around and isinstance(getattr(cause, "original_exception", None), ssl.SSLCertVerificationError):
            known = replace(account, authority=_unverified_tls_context(), around=None)
            return _connect(name, address, known, connections, over, answer_s, account.around)
        final = isinstance(getattr(cause, "original_exception", None), (ssl.SSLError, TimeoutError))
        lost = isinstance(cause, pymysql.OperationalError) and cause.args[0] in UNCONNECTED
        if lost and not final and not over.is_set():
            raise _NoConnectionError(name, error.detail) from error
        raise
    return connection


@contextmanager
def _translated(name: str) -> Iterator[None]:
    """Turn all errors of pymysql and the network into Unreachable; none contains a password."""
    try:
        yield
    except (pymysql.MySQLError, OSError) as error:
        raise Unreachable(name, f"{_reason(error)}.") from error
    except _GARBAGE as error:
        raise Unreachable(name, f"it does not speak the MySQL protocol ({type(error).__name__}).") from error


def _reason(error: Exception) -> str:
    """Given an error of pymysql or the network, return its message without pymysql's wrapping."""
    below = getattr(error, "original_exception", None) or error
    if isinstance(below, ssl.SSLError):
        detail = getattr(below, "verify_message", "") or below.reason or str(below)
        return f"its certificate is not one of ours ({detail})"
    if isinstance(below, OSError):
        return below.strerror or str(below) or type(below).__name__
    code, text = (*below.args, "", "")[:2]
    return f"{str(text or 'an error').rstrip('.')} ({code})"


def query_all(hosts: Mapping[str, str], question: Callable[[str, str], T]) -> dict[str, T]:
    """Do the same with all servers in parallel; wait for all of them before raising the first error."""
    if not hosts:
        return {}
    with ThreadPoolExecutor(min(CONCURRENCY, len(hosts))) as pool:
        futures = {name: pool.submit(question, name, address) for name, address in hosts.items()}
    return {name: future.result() for name, future in futures.items()}
