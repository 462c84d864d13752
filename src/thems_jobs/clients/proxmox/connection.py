"""Sends requests to a Proxmox cluster's endpoints, and translates its errors. The only module that uses proxmoxer.

Reads are retried, and go to the next endpoint if one does not answer. A write is sent once. Only if it cannot have
reached the cluster does it go to the next endpoint; otherwise it raises Transient, and the caller checks what happened.
"""

import re
import ssl
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any
from urllib.parse import quote, unquote, urlsplit

import requests
from proxmoxer import ProxmoxAPI, ResourceException
from tenacity import (
    Retrying,
    retry_if_exception_type,
    stop_after_attempt,
    stop_after_delay,
    wait_exponential,
    wait_random,
)

from thems_jobs.config.secret_files import read_token
from thems_jobs.core.machines.privileges import no_expiry_command
from thems_jobs.core.schema.platform import ProxmoxConfig as Settings
from thems_jobs.errors import Refused, StepFailed, ThemsError, Transient, Unreachable
from thems_jobs.tls import TlsAdapter, create_context

# The whole retry policy. A read gets so many attempts, each on every endpoint, but none begins after timeout_s.
READ_ATTEMPTS = 3
READ_PAUSE = wait_exponential(multiplier=0.3, max=3) + wait_random(0, 0.3)

CONNECT_S = 5.0  # to open a connection, TLS included; a cluster on the same site takes milliseconds
CONNECTIONS = 16  # per endpoint; pveproxy and pvedaemon have three workers each, so more would only queue there

# Proxmox answers 500 and a text to nearly every error; these are the texts that mean something to us.
_TRANSIENT = re.compile(
    r"got timeout|got lock (request )?timeout|checksum mismatch|VM is locked|cluster not ready|can't lock file"
)
_TAKEN = re.compile(r"config file already exists|already exists on node|failed: File exists")


class _NotSentError(Exception):
    """No connection could be made, so the cluster never got the request."""


class _LostError(Exception):
    """The request was sent, but no answer came: it may have been carried out."""


class Connection:
    """The endpoints of one cluster, with one API token; safe for any number of threads."""

    def __init__(self, settings: Settings, base: Path, timeout_s: float) -> None:
        """`base` is the folder that relative paths start from. Raise UsageError if token or CA file cannot be used."""
        self._token_id, self._token_file = settings.token_id, base / settings.token_file
        self._timeout_s = timeout_s
        token, ca_file = read_token(self._token_file), settings.ca_file
        remedy = "Copy /etc/pve/pve-root-ca.pem there from a node."
        tls = create_context(base / ca_file if ca_file else None, remedy)
        self._apis = [_connect(url, settings.token_id, token, tls, timeout_s) for url in settings.endpoints]
        self._preferred = 0  # the endpoint that answered last
        self._chosen = len(self._apis) == 1
        self._choice_lock = threading.Lock()
        self.requests = 0
        self._count_lock = threading.Lock()

    def read(self, path: str, /, **parameters: object) -> Any:
        return self._repeat("GET", path, parameters)

    def _repeat(self, method: str, path: str, parameters: Mapping[str, object]) -> Any:
        """Send a request that changes nothing; if there is no answer, repeat it and try other endpoints."""
        tries = Retrying(
            retry=retry_if_exception_type((_NotSentError, _LostError, Transient)),
            stop=stop_after_attempt(READ_ATTEMPTS) | stop_after_delay(self._timeout_s),
            wait=READ_PAUSE,
            reraise=True,
        )
        try:
            return tries(self._request, method, path, parameters, repeatable=True)
        except (_NotSentError, _LostError) as error:
            raise _unanswered(error) from error
        except Transient as error:
            raise Unreachable(error.subject, error.detail, error.remedy) from error

    def try_read(self, path: str, within_s: float) -> Any | None:
        """Read from the first endpoint that answers, once and at most for so long; return None if none does."""
        found = self._first(path, within_s)
        return None if found is None or isinstance(found[1], Exception) else found[1]

    def _first(
        self, path: str, within_s: float, wanted: Callable[[Any], bool] = lambda _answer: True
    ) -> tuple[int, Any] | None:
        """Ask all endpoints at once. Return the first wanted answer, with its endpoint's index, or else any other, even
        an error of Proxmox's; None if there is none in time."""
        answers: SimpleQueue[tuple[int, Any]] = SimpleQueue()

        def ask(index: int) -> None:
            try:
                answers.put((index, self._send(self._apis[index], "GET", path, {})))
            except (ThemsError, _NotSentError, _LostError) as error:
                answers.put((index, error))

        for index in range(len(self._apis)):  # nobody waits for one that hangs, not even at the end of the program
            threading.Thread(target=ask, args=(index,), daemon=True).start()
        other, end = None, time.monotonic() + within_s
        for _ in self._apis:
            try:
                index, answer = answers.get(timeout=max(0.0, end - time.monotonic()))
            except Empty:
                break
            if isinstance(answer, _NotSentError | _LostError):
                continue
            if not isinstance(answer, Exception) and wanted(answer):
                return index, answer
            other = other or (index, answer)
        return other

    def write(self, method: str, path: str, parameters: Mapping[str, object]) -> Any:
        """Request a change, once."""
        try:
            return self._request(method, path, parameters, repeatable=False)
        except _NotSentError as error:
            raise _unanswered(error) from error
        except _LostError as error:
            raise Transient(path, f"{error} The change may have been made all the same.") from error

    def _request(self, method: str, path: str, parameters: Mapping[str, object], *, repeatable: bool) -> Any:
        """Send one request to the first endpoint that accepts it, starting with the one that last answered."""
        self._choose()
        passed_on = (_NotSentError, _LostError) if repeatable else _NotSentError
        count, first, failures = len(self._apis), self._preferred, list[Exception]()
        for index in [(first + offset) % count for offset in range(count)]:
            try:
                answer = self._send(self._apis[index], method, path, parameters)
            except passed_on as error:
                failures.append(error)
                continue
            self._preferred = index
            return answer
        kind = _LostError if any(isinstance(failure, _LostError) for failure in failures) else _NotSentError
        raise kind(" ".join(str(failure) for failure in failures))

    def _choose(self) -> None:
        """Before the first request, find an endpoint whose node is alive, and with the majority of the nodes.

        One that was cut off from them would say that all others are offline.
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
            answer = getattr(api(path), method.lower())(**sent)
        except ResourceException as error:
            raise self._translated(error, endpoint, path) from error
        except requests.exceptions.RequestException as error:
            raise _translated_failure(error, endpoint) from error
        except ValueError as error:  # a value in the platform file cannot be sent at all
            raise _LostError(f"the request to {endpoint} is not possible: {error}.") from error
        except (KeyError, TypeError, AttributeError) as error:  # JSON, but not as Proxmox writes it
            raise _LostError(f"{endpoint} answers {method} {path}, but not as Proxmox VE would.") from error
        if isinstance(answer, dict) and isinstance(
            answer.get("errors"), bytes
        ):  # this is how proxmoxer reports invalid JSON
            raise _LostError(f"{endpoint} cut its answer short: the response to {method} {path} is not valid JSON.")
        return answer

    def _translated(self, error: ResourceException, endpoint: str, path: str) -> Exception:
        """Given an error from Proxmox, return what it means."""
        code, text = error.status_code, _text_of(error)
        if code == 401:
            return Unreachable(
                endpoint,
                f"it refuses the token {self._token_id}.",
                f"Check the secret in {self._token_file}, and that token and user are enabled and not expired (if they "
                f"are: {no_expiry_command(self._token_id)}); then run: thems-jobs doctor.",
                "token-refused",
            )
        if code == 403:
            return Refused(
                "privilege-missing", path, f"{text} (token {self._token_id}).",
                "Grant it as described in docs/proxmox-role.md; then run: thems-jobs doctor.",
            )  # fmt: skip
        if code in range(595, 600):  # the endpoint could not pass it on to the node, or lost the answer
            return _LostError(f"{endpoint} got no answer for {path}: {text or code}.")
        if _TAKEN.search(text):
            return StepFailed(path, f"{text}.", "The next attempt uses another id.", "vmid-taken")
        if _TRANSIENT.search(text):
            return Transient(path, f"{text}.")
        return StepFailed(path, f"{text}.")


# Connecting


def _connect(url: str, token_id: str, token: str, tls: ssl.SSLContext, timeout_s: float) -> ProxmoxAPI:
    """Given an endpoint and a token, return its API; nothing is sent yet."""
    user, _, token_name = token_id.partition("!")
    api = ProxmoxAPI(
        urlsplit(url).hostname,
        port=urlsplit(url).port or 8006,
        user=user,
        token_name=token_name,
        token_value=token,
        verify_ssl=True,
        timeout=(min(CONNECT_S, timeout_s), timeout_s),
    )
    # One session serves all threads: its connection pool is thread-safe, and nothing else in it changes.
    session = api._store["session"]
    session.trust_env = False  # no proxy, and only the platform file's CA
    session.mount("https://", TlsAdapter(tls, pool_connections=1, pool_maxsize=CONNECTIONS, pool_block=True))
    return api


def _is_quorate(status: object) -> bool:
    """Given the cluster's status as a node sees it, return whether that node may change anything."""
    return isinstance(status, list) and all(isinstance(row, dict) and row.get("quorate", 1) for row in status)


# Translating


def _as_sent(name: str, value: object) -> object:
    """Given an option, return it as Proxmox expects it: booleans as 1 and 0, SSH keys percent-encoded once."""
    if isinstance(value, bool):
        return int(value)
    return quote(unquote(str(value)), safe="") if name == "sshkeys" else value


def _text_of(error: ResourceException) -> str:
    """Given an error answer, return Proxmox's own message, including those about single parameters."""
    reason = str(error.content or "").strip()
    if isinstance(error.errors, dict):
        said = [f"{name}: {str(text).strip()}" for name, text in error.errors.items() if not isinstance(text, bytes)]
        reason = " ".join([reason, *said]).strip()
    return reason.rstrip(".")


def _translated_failure(error: requests.exceptions.RequestException, endpoint: str) -> Exception:
    """Given why no answer came, return an error that says whether the request may have been carried out."""
    text = str(error)
    if "CERTIFICATE_VERIFY_FAILED" in text:
        why = re.search(r"certificate verify failed: ([^()]*)", text)
        reason = why.group(1).strip() if why else "it cannot be verified"
        return _NotSentError(f"{endpoint} has an invalid certificate: {reason}.")
    cause = getattr(error.args[0] if error.args else None, "reason", None)
    never_sent = isinstance(error, (requests.exceptions.ConnectTimeout, requests.exceptions.SSLError))
    if never_sent or type(cause).__name__ in ("NewConnectionError", "NameResolutionError"):
        return _NotSentError(f"{endpoint} cannot be reached ({_cause_text(cause) or type(error).__name__}).")
    if isinstance(error, requests.exceptions.Timeout):
        return _LostError(f"{endpoint} did not answer in time.")
    return _LostError(f"{endpoint} dropped the connection.")


def _cause_text(cause: object) -> str:
    return str(cause).rpartition(": ")[2].strip() if cause else ""


def _unanswered(error: Exception) -> ThemsError:
    """Given that no endpoint answered, return the error for people."""
    if "certificate" in str(error):
        return Unreachable(
            "Proxmox API", str(error),
            "Renew it (pvecm updatecerts), or correct ca_file in the platform file; then run: thems-jobs doctor.",
            "certificate-invalid",
        )  # fmt: skip
    return Unreachable("Proxmox API", str(error), "Check the endpoints, then run: thems-jobs doctor.")
