"""Proxmox API transport: endpoint failover, retries and error translation. The only module that uses proxmoxer.

Reads are retried and fail over to the next endpoint. A write is sent once and fails over only if it cannot have
reached the cluster. Otherwise Transient is raised, and the caller checks the result.
"""

import re
import ssl
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any
from urllib.parse import quote, unquote, urlsplit

import requests
from proxmoxer import ProxmoxAPI, ResourceException
from proxmoxer.backends.https import ProxmoxHTTPAuthBase
from tenacity import (
    Retrying,
    retry_if_exception_type,
    stop_after_attempt,
    stop_after_delay,
    wait_exponential,
    wait_random,
)

from thems_jobs.clients.proxmox import responses
from thems_jobs.config.secret_files import read_token
from thems_jobs.core.machines.privileges import no_expiry_command
from thems_jobs.core.schema.platform import ProxmoxConfig
from thems_jobs.errors import Refused, StepFailed, ThemsError, Transient, Unreachable, VmLocked, VmNotFound
from thems_jobs.tls import TlsAdapter, create_context

# Retry policy for reads. Each attempt tries every endpoint; no attempt starts after timeout_s.
READ_ATTEMPTS = 3
READ_PAUSE = wait_exponential(multiplier=0.3, max=3) + wait_random(0, 0.3)

CONNECT_S = 5.0  # to open a connection, TLS included; a cluster on the same site takes milliseconds
CONNECTIONS = 16  # per endpoint; pveproxy and pvedaemon have three workers each, so more would only queue there

# Proxmox reports nearly every error as HTTP 500 with a message. These are the messages that are handled.
_TRANSIENT = re.compile(r"got timeout|got lock (request )?timeout|checksum mismatch|cluster not ready|can't lock file")
_TAKEN = re.compile(r"config file already exists|already exists on node|failed: File exists")


class _NotSentError(Exception):
    """The connection failed, so the cluster never received the request."""


class _LostError(Exception):
    """The request was sent but got no response. It may have been executed."""


@dataclass(frozen=True)
class Login:
    """Who sends the requests, such as "token thems@pve!jobs", and what to do after HTTP 401 and 403.

    `headers` authenticate each request. `fingerprint` (SHA-256) pins the server's certificate in place of a CA.
    """

    who: str
    headers: Mapping[str, str] = field(repr=False)
    if_rejected: str
    if_denied: str
    fingerprint: str = ""


def connect_with_token(settings: ProxmoxConfig, base: Path, timeout_s: float) -> "Connection":
    """Return the jobs' connection. Paths are relative to `base`. Raise UsageError if a file is unusable."""
    token_id, token_file, ca_file = settings.token_id, base / settings.token_file, settings.ca_file
    login = Login(
        f"token {token_id}", {"Authorization": f"PVEAPIToken={token_id}={read_token(token_file)}"},
        f"Check the secret in {token_file}, and that token and user are enabled and not expired (if they "
        f"are: {no_expiry_command(token_id)}); then run: thems-jobs doctor.",
        "Grant it with `thems-jobs init`, or by hand: `thems-jobs doctor` prints the commands.",
    )  # fmt: skip
    tls = create_context(base / ca_file if ca_file else None, "Copy /etc/pve/pve-root-ca.pem there from a node.")
    return Connection(settings.endpoints, login, tls, timeout_s)


class Connection:
    """The API endpoints of one cluster, with one login. Thread-safe."""

    def __init__(self, endpoints: Sequence[str], login: Login, tls: ssl.SSLContext, timeout_s: float) -> None:
        self._login, self._timeout_s = login, timeout_s
        self._apis = [_connect(url, login, tls, timeout_s) for url in endpoints]
        self._preferred = 0  # the endpoint that responded last
        self._chosen = len(self._apis) == 1
        self._choice_lock = threading.Lock()
        self.requests = 0
        self._count_lock = threading.Lock()

    def read(self, path: str, /, **parameters: object) -> Any:
        return self._repeat("GET", path, parameters)

    def _repeat(self, method: str, path: str, parameters: Mapping[str, object]) -> Any:
        """Send a read request with retries and endpoint failover."""
        tries = Retrying(
            retry=retry_if_exception_type((_NotSentError, _LostError, Transient)),
            stop=stop_after_attempt(READ_ATTEMPTS) | stop_after_delay(self._timeout_s),
            wait=READ_PAUSE,
            reraise=True,
        )
        try:
            return tries(self._request, method, path, parameters, repeatable=True)
        except (_NotSentError, _LostError) as error:
            raise _build_unreachable_error(error) from error
        except Transient as error:
            raise Unreachable(error.subject, error.detail, error.remedy) from error

    def try_read(self, path: str, within_s: float, *, once: bool = False) -> Any | None:
        """Return the first endpoint's response within `within_s`, without retries; None on error or timeout.

        With `once`, only the endpoint that responded last is asked.
        """
        found = self._first(path, within_s, among=[self._preferred] if once else ())
        return None if found is None or isinstance(found[1], Exception) else found[1]

    def _first(
        self, path: str, within_s: float, wanted: Callable[[Any], bool] = lambda _: True, among: Sequence[int] = ()
    ) -> tuple[int, Any] | None:
        """Query all endpoints, or those `among`, in parallel. Return (endpoint index, response) for the first `wanted`
        response, else for any other response or Proxmox error; None on timeout."""
        among = among or range(len(self._apis))
        responses: SimpleQueue[tuple[int, Any]] = SimpleQueue()

        def query(index: int) -> None:
            try:
                responses.put((index, self._send(self._apis[index], "GET", path, {})))
            except (ThemsError, _NotSentError, _LostError) as error:
                responses.put((index, error))

        for index in among:  # daemon threads, so that a hung endpoint does not delay exit
            threading.Thread(target=query, args=(index,), daemon=True).start()
        other, end = None, time.monotonic() + within_s
        for _ in among:
            try:
                index, response = responses.get(timeout=max(0.0, end - time.monotonic()))
            except Empty:
                break
            if isinstance(response, _NotSentError | _LostError):
                continue
            if not isinstance(response, Exception) and wanted(response):
                return index, response
            other = other or (index, response)
        return other

    def write(self, method: str, path: str, parameters: Mapping[str, object]) -> Any:
        """Send a write request once. Raise Transient if the outcome is unknown."""
        try:
            return self._request(method, path, parameters, repeatable=False)
        except _NotSentError as error:
            raise _build_unreachable_error(error) from error
        except _LostError as error:
            raise Transient(path, f"{error} The change may have been applied anyway.") from error

    def _request(self, method: str, path: str, parameters: Mapping[str, object], *, repeatable: bool) -> Any:
        """Send one request to the first endpoint that accepts it, starting with the one that responded last."""
        self._choose()
        passed_on = (_NotSentError, _LostError) if repeatable else _NotSentError
        count, first, failures = len(self._apis), self._preferred, list[Exception]()
        for index in [(first + offset) % count for offset in range(count)]:
            try:
                response = self._send(self._apis[index], method, path, parameters)
            except passed_on as error:
                failures.append(error)
                continue
            self._preferred = index
            return response
        kind = _LostError if any(isinstance(failure, _LostError) for failure in failures) else _NotSentError
        raise kind(" ".join(str(failure) for failure in failures))

    def _choose(self) -> None:
        """Before the first request, choose an endpoint on a quorate node.

        A partitioned node would report all other nodes as offline.
        """
        with self._choice_lock:
            if not self._chosen:
                found = self._first("cluster/status", CONNECT_S, _is_quorate)
                self._preferred, self._chosen = found[0] if found else 0, True

    def _send(self, api: ProxmoxAPI, method: str, path: str, parameters: Mapping[str, object]) -> Any:
        """Send one request to one endpoint; return its data, or translate any exception of proxmoxer and requests."""
        with self._count_lock:
            self.requests += 1
        endpoint = urlsplit(api._store["base_url"]).netloc
        sent = {name: _as_sent(name, value) for name, value in parameters.items()}
        try:
            response = getattr(api(path), method.lower())(**sent)
        except ResourceException as error:
            raise self._translate_error(error, endpoint, path) from error
        except requests.exceptions.RequestException as error:
            raise _classify_failure(error, endpoint) from error
        except ValueError as error:  # a value in the platform file cannot be encoded
            raise _LostError(f"the request to {endpoint} is not possible: {error}.") from error
        except (KeyError, TypeError, AttributeError) as error:  # valid JSON of the wrong shape
            raise _LostError(f"{endpoint} returned a malformed response to {method} {path}.") from error
        if isinstance(response, dict) and isinstance(
            response.get("errors"), bytes
        ):  # proxmoxer's report of invalid JSON
            raise _LostError(f"{endpoint} sent a response to {method} {path} that is not JSON.")
        return response

    def _translate_error(self, error: ResourceException, endpoint: str, path: str) -> Exception:
        """Translate a Proxmox error response into the matching exception."""
        code, text = error.status_code, _text_of(error)
        if code == 401:
            return Unreachable(endpoint, f"it rejects the {self._login.who}.", self._login.if_rejected, "token-refused")
        if code == 403:
            return Refused("privilege-missing", path, f"{text} ({self._login.who}).", self._login.if_denied)
        if code in range(595, 600):  # the endpoint could not proxy the request to the node, or lost the response
            return _LostError(f"{endpoint} got no response for {path}: {text or code}.")
        if _TAKEN.search(text):
            return StepFailed(path, f"{text}.", "The next attempt uses another VMID.", "vmid-taken")
        if locked := responses.LOCKED.search(text):
            return VmLocked(path, locked[1])
        if responses.NOT_FOUND.search(text):
            return VmNotFound(path, f"{text}.")
        if _TRANSIENT.search(text):
            return Transient(path, f"{text}.")
        if code not in (400, 500, 501):  # the codes with which Proxmox itself rejects a call
            return StepFailed(
                "Proxmox API", f"{endpoint} returned HTTP {code} for {path}: {text or 'no message'}.",
                "Check proxmox.endpoints in the platform file, and any proxy in front of Proxmox.",
                "unexpected-response",
            )  # fmt: skip
        return StepFailed(path, f"{text}.")


# Connecting


def _connect(url: str, login: Login, tls: ssl.SSLContext, timeout_s: float) -> ProxmoxAPI:
    """Return the API client for an endpoint. No request is sent yet."""
    api = ProxmoxAPI(
        urlsplit(url).hostname,
        port=urlsplit(url).port or 8006,
        user="",
        token_name="",  # with a password, proxmoxer would log in at once, and without our TLS settings
        token_value="",
        verify_ssl=True,
        timeout=(min(CONNECT_S, timeout_s), timeout_s),
    )
    # One session serves all threads: its connection pool is thread-safe, and nothing else in it changes.
    session = api._store["session"]
    session.trust_env = False  # no proxy, and only the platform file's CA
    session.auth = ProxmoxHTTPAuthBase(session.auth.timeout, verify_ssl=True)  # adds no header
    session.headers.update(login.headers)
    adapter = TlsAdapter(tls, login.fingerprint, pool_connections=1, pool_maxsize=CONNECTIONS, pool_block=True)
    session.mount("https://", adapter)
    return api


def _is_quorate(status: object) -> bool:
    """Return whether a node's cluster/status response shows quorum."""
    return isinstance(status, list) and all(isinstance(row, dict) and row.get("quorate", 1) for row in status)


# Translating


def _as_sent(name: str, value: object) -> object:
    """Encode a parameter for Proxmox: booleans as 1 and 0, SSH keys percent-encoded once."""
    if isinstance(value, bool):
        return int(value)
    return quote(unquote(str(value)), safe="") if name == "sshkeys" else value


def _text_of(error: ResourceException) -> str:
    """Return the message of a Proxmox error response, including per-parameter errors."""
    reason = str(error.content or "").strip()
    if isinstance(error.errors, dict):
        details = [f"{name}: {str(text).strip()}" for name, text in error.errors.items() if not isinstance(text, bytes)]
        reason = " ".join([reason, *details]).strip()
    return reason.rstrip(".")


def _classify_failure(error: requests.exceptions.RequestException, endpoint: str) -> Exception:
    """Return _NotSentError or _LostError, depending on whether the cluster may have received the request."""
    text = str(error)
    if "CERTIFICATE_VERIFY_FAILED" in text:
        match = re.search(r"certificate verify failed: ([^()]*)", text)
        reason = match.group(1).strip().rstrip(".") if match else "it cannot be verified"
        return _NotSentError(f"{endpoint} has an invalid certificate: {reason}.")
    cause = getattr(error.args[0] if error.args else None, "reason", None)
    never_sent = isinstance(error, (requests.exceptions.ConnectTimeout, requests.exceptions.SSLError))
    if never_sent or type(cause).__name__ in ("NewConnectionError", "NameResolutionError"):
        return _NotSentError(f"{endpoint} cannot be reached ({_cause_text(cause) or type(error).__name__}).")
    if isinstance(error, requests.exceptions.Timeout):
        return _LostError(f"{endpoint} did not respond in time.")
    return _LostError(f"{endpoint} dropped the connection.")


def _cause_text(cause: object) -> str:
    return str(cause).rpartition(": ")[2].strip() if cause else ""


def _build_unreachable_error(error: Exception) -> ThemsError:
    """Return the user-facing error for a request that failed on every endpoint."""
    if "certificate" in str(error):
        return Unreachable(
            "Proxmox API", str(error),
            "Renew it (pvecm updatecerts), or name its CA in proxmox.ca_file: without that key, the system's trust "
            "store is used. Then run: thems-jobs doctor.",
            "certificate-invalid",
        )  # fmt: skip
    return Unreachable("Proxmox API", str(error), "Check the endpoints, then run: thems-jobs doctor.")
