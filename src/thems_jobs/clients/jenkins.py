"""Jenkins API client: reads and writes jobs and a folder's credentials. The only module that uses python-jenkins.

Reads are retried. A write is sent once; if the response is lost, Transient is raised and the caller checks the result.
"""

import base64
import html
import json
import logging
import re
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urljoin, urlsplit
from xml.sax.saxutils import escape

import jenkins
import requests
from tenacity import Retrying, retry_if_exception_type, stop_after_attempt, wait_exponential

from thems_jobs.core.times import is_timestamp
from thems_jobs.errors import (
    Refused,
    StepFailed,
    ThemsError,
    Transient,
    Unreachable,
    UsageError,
    expect,
    parsing_response,
)
from thems_jobs.tls import TlsAdapter, create_context

log = logging.getLogger(__name__)

# Retry policy for reads. A write is repeated only after an expired crumb.
READ_ATTEMPTS = 3
READ_PAUSE = wait_exponential(multiplier=0.3, max=3)

CONNECT_S = 5.0  # to open a connection, TLS included
TIMEOUT_S = 30.0  # read timeout; garbage collection can pause a busy controller for seconds
MESSAGE_LIMIT = 200  # characters of a Jenkins error message to report
WHO_AM_I = "/me/api/json"  # this response always has an X-Jenkins header; config.xml responses never do

# The API does not list a user's tokens, so this page is scraped. The Swedish locale formats dates as ISO 8601.
TOKENS, ISO_DATES = "me/security/", {"Accept-Language": "sv"}
TOKEN = re.compile(
    r'class="token-name">(?P<name>[^<]*)<(?:(?!class="token-name").)*?'
    r'token-creation"[^>]*>[^<]*?(?P<day>\d{4}-\d\d-\d\d)',
    re.DOTALL,
)

CREDENTIALS = "job/{}/credentials/store/folder/domain/_/"  # a folder's store, without a domain
FILE_CREDENTIAL = "org.jenkinsci.plugins.plaincredentials.impl.FileCredentialsImpl"

T = TypeVar("T")


class _NotSentError(Exception):
    """The connection failed, so Jenkins never received the request."""


class _LostError(Exception):
    """The request was sent but got no response. It may have been executed."""


class _MissingError(Exception):
    """The item does not exist or is hidden from this user (HTTP 404)."""


class _ServerError(Exception):
    """Jenkins returned HTTP 500, which usually happens again on retry."""


class _OldCrumbError(Exception):
    """The CSRF crumb belongs to an expired session."""


class Jenkins:
    """A Jenkins controller, accessed with a user's API token."""

    def __init__(
        self, url: str, user: str, token: str, ca_file: Path | None = None, timeout_s: float = TIMEOUT_S
    ) -> None:
        """Connect on first use. Raise UsageError if the URL is invalid."""
        self.url, self._user = _normalize_url(url), user
        self._api = jenkins.Jenkins(self.url, user, token, timeout=(min(CONNECT_S, timeout_s), timeout_s))
        session = self._api._session
        session.trust_env = False  # no proxy, no other CA, no .netrc
        session.mount("https://", TlsAdapter(create_context(ca_file)))  # regardless of PYTHONHTTPSVERIFY
        session.hooks["response"].append(self._inspect)

    def fetch_user_id(self) -> str:
        """Return the authenticated user's ID. Use it to check connectivity and credentials."""
        found = self._read("", self._api.get_whoami)
        with parsing_response(self.url, f"GET {WHO_AM_I}"):
            return expect(found.get("id", ""), str)

    def fetch_token_expiries(self, *, required: bool = False) -> dict[str, float]:
        """Return the expiry of the user's API tokens (Unix time) by token name; {} if unavailable.

        If they are `required`, raise ThemsError when Jenkins cannot be queried.
        In recent Jenkins versions, tokens expire after 30 days by default. Older versions report no expiry.
        """
        try:
            page = str(self._read("", self._api.jenkins_open, requests.Request("GET", self.url + TOKENS, ISO_DATES)))
            ends = {html.unescape(found["name"]): date.fromisoformat(found["day"]) for found in TOKEN.finditer(page)}
        except (ThemsError, _MissingError, ValueError) as error:  # only a warning depends on it
            if required and isinstance(error, ThemsError):
                raise
            return {}
        times = {name: datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp() for name, day in ends.items()}
        return {name: at for name, at in times.items() if is_timestamp(at)}

    def list_jobs(self, folder: str) -> list[str] | None:
        """Return the full names of all items in a folder, or None if the folder does not exist."""
        path = "/".join(f"job/{part}" for part in folder.split("/"))
        try:
            found = self._read(folder, self._api.get_info, path, "?tree=jobs[name]")
        except _MissingError:
            return None
        with parsing_response(self.url, f"GET /{path}/api/json"):
            return [f"{folder}/{expect(job['name'], str)}" for job in expect(found.get("jobs", []), list)]

    def fetch_config(self, name: str) -> str | None:
        """Return a job's config.xml by full name, or None if the job does not exist."""
        try:
            text: str = self._read(name, self._api.get_job_config, name)
        except _MissingError:
            return None
        if re.match(r"\s*<(!doctype\s+)?html", text, re.IGNORECASE):
            raise _not_jenkins(self.url, "with a web page instead of config.xml")
        return text

    def create(self, name: str, xml: str) -> None:
        """Create a job or folder by full name. Raise Transient if the outcome is unknown."""
        self._write(name, self._api.create_job, name, xml)

    def update(self, name: str, xml: str) -> None:
        """Replace a job's config.xml. Its build history is kept."""
        self._write(name, self._api.reconfig_job, name, xml)

    def disable(self, name: str) -> None:
        """Disable a job. Its build history is kept."""
        self._write(name, self._api.disable_job, name)

    def list_credentials(self, folder: str) -> dict[str, str]:
        """Return the descriptions of a folder's credentials, by id. Raise Refused if the user may not see them."""
        url = f"{self.url}{CREDENTIALS.format(folder)}api/json?tree=credentials[id,description]"
        try:
            text = self._read(folder, self._api.jenkins_open, requests.Request("GET", url))
        except _MissingError as error:  # Jenkins hides the store
            raise Refused(
                "jenkins-permission-missing", folder, f"{self._user} cannot see the folder's credentials.",
                "Give that user Credentials/View, Credentials/Create and Credentials/Update on the folder.",
            ) from error  # fmt: skip
        with parsing_response(self.url, f"GET the credentials of {folder}"):
            found = expect(json.loads(text)["credentials"], list)
            return {expect(one["id"], str): str(one.get("description") or "") for one in found}

    def store_credential(self, folder: str, name: str, description: str, content: bytes) -> None:
        """Create or replace a secret file credential of a folder. Raise Transient if the outcome is unknown."""
        fields = {"scope": "GLOBAL", "id": name, "description": description, "fileName": name}
        fields["secretBytes"] = base64.b64encode(content).decode()
        inner = "".join(f"<{tag}>{escape(text)}</{tag}>" for tag, text in fields.items())
        action = f"credential/{name}/config.xml" if name in self.list_credentials(folder) else "createCredentials"
        request = requests.Request(
            "POST", self.url + CREDENTIALS.format(folder) + action, {"Content-Type": "application/xml; charset=utf-8"},
            data=f"<{FILE_CREDENTIAL}>{inner}</{FILE_CREDENTIAL}>".encode(),
        )  # fmt: skip
        try:
            self._write(name, self._api.jenkins_open, request)
        except StepFailed:  # Jenkins' message may quote the request
            remedy = "Check the Jenkins log, and that the plugin plain-credentials is installed."
            raise StepFailed(name, "Jenkins did not store this credential.", remedy) from None

    def _read(self, name: str, call: Callable[..., Any], *arguments: object) -> Any:
        """Send a read request with retries. Raise _MissingError for a 404."""
        tries = Retrying(
            retry=retry_if_exception_type((_NotSentError, _LostError, _ServerError, Transient)),
            stop=stop_after_attempt(READ_ATTEMPTS), wait=READ_PAUSE, reraise=True,
        )  # fmt: skip
        try:
            return tries(self._request, name, call, *arguments)
        except (_NotSentError, _LostError) as error:
            raise self._build_unreachable_error(error) from error
        except Transient as error:
            raise Unreachable(error.subject, error.detail, "Check whether Jenkins is up, or overloaded.") from error
        except _ServerError as error:
            raise StepFailed(name or self.url, str(error), "Check the Jenkins log.") from error

    def _write(self, name: str, call: Callable[..., Any], *arguments: object) -> None:
        """Send a write request. Repeat it only if Jenkins rejected an expired crumb."""
        try:
            try:
                self._request(name, call, *arguments)
            except _OldCrumbError:
                self._api.crumb = None
                self._request(name, call, *arguments)
        except _OldCrumbError as error:
            raise StepFailed(name, "Jenkins rejects its own CSRF crumbs.") from error
        except _MissingError as error:
            raise StepFailed(name, "the job or its folder does not exist, or is hidden from this user.") from error
        except _NotSentError as error:
            raise self._build_unreachable_error(error) from error
        except (_LostError, _ServerError) as error:  # _BrokenError: from python-jenkins' lookups around the write
            raise Transient(name, f"{error} The change may have been applied anyway.") from error

    def _request(self, name: str, call: Callable[..., T], *arguments: object) -> T:
        """Send one request, and translate every exception of python-jenkins and requests."""
        try:
            return call(*arguments)
        except jenkins.TimeoutException as error:
            raise _classify_failure(error) from error
        except (jenkins.JenkinsException, requests.exceptions.HTTPError) as error:
            raise self._translate_error(name, error) from error
        except requests.exceptions.RequestException as error:
            raise _classify_failure(error) from error
        except (ValueError, KeyError, TypeError, AttributeError) as error:  # valid JSON of the wrong shape
            raise _not_jenkins(self.url, f"to {call.__name__} with malformed data") from error

    def _translate_error(self, name: str, error: Exception) -> Exception:
        """Translate a Jenkins error into the matching exception."""
        response = _response_of(error)
        subject = name or self.url
        if response is None:
            if "parse JSON" in str(error):
                return _not_jenkins(self.url, "with a web page instead of data")
            taken = "already exists" in str(error)
            return (
                Transient(subject, "it has been created in the meantime.")
                if taken
                else StepFailed(subject, f"{error}.")
            )
        code, message = response.status_code, _extract_message(response)
        if code == 401:
            return Unreachable(
                self.url, f"it does not accept the API token of {self._user}.",
                "Create one in Jenkins (user menu, Security, API Token) and put it into THEMS_JENKINS_TOKEN_FILE.",
                "jenkins-token-refused",
            )  # fmt: skip
        if code == 403 and "crumb" in message.lower():
            return _OldCrumbError()
        if code == 403:
            return Refused(
                "jenkins-permission-missing", subject, f"{self._user} lacks a permission: {message}.",
                "Give that user the permissions that the runbook lists.",
            )  # fmt: skip
        if code == 404:
            return _MissingError()
        if code == 500 and response.request.method == "GET":
            return _ServerError(f"Jenkins returned 500: {message}.")
        if code in (429, 502, 503, 504):
            return Transient(subject, f"Jenkins returned {code}: {message}.")
        hint = " It may exist but be hidden from this user: grant Job/Read." if "already exists" in message else ""
        return StepFailed(subject, f"Jenkins returned {code}: {message}.{hint}")

    def _inspect(self, response: requests.Response, **_: object) -> None:
        """Check that a response comes from the configured Jenkins, and set its encoding."""
        response.encoding = "utf-8"  # requests would guess if Jenkins sends no charset
        if response.is_redirect:
            target = urljoin(response.url, response.headers["location"])
            if urlsplit(target)[:2] != urlsplit(self.url)[:2]:
                where = "{0.scheme}://{0.netloc}".format(urlsplit(target))
                raise _not_jenkins(
                    self.url, f"with a redirect to {where}", "Use the Jenkins URL from its system configuration."
                )
        elif (
            WHO_AM_I in response.url
            and response.status_code < 500
            and response.status_code != 401
            and "X-Jenkins" not in response.headers
        ):
            raise _not_jenkins(self.url, f"with {response.status_code} and no X-Jenkins header")

    def _build_unreachable_error(self, error: Exception) -> ThemsError:
        if "certificate" in str(error):
            remedy = "Renew it, or pass the CA that signed it with --ca-file."
            return Unreachable(self.url, str(error), remedy, "certificate-invalid")
        return Unreachable(self.url, str(error), "Check whether Jenkins is up, then run the same command again.")


def _normalize_url(url: str) -> str:
    """Return the URL with one trailing slash. Raise UsageError if it is invalid or contains credentials."""
    subject = "--jenkins-url"
    try:
        parts = urlsplit(url.strip())
        invalid = parts.scheme not in ("http", "https") or not parts.hostname or bool(parts.query or parts.fragment)
        named = parts.username is not None
        _ = parts.port
    except ValueError:
        invalid, named = True, False
    if named:
        raise UsageError(
            "usage",
            subject,
            ["it contains a user name or password: set THEMS_JENKINS_USER and THEMS_JENKINS_TOKEN_FILE instead."],
        )
    if invalid:
        raise UsageError("usage", subject, [f"found {url!r}, expected for example https://jenkins.example.com/."])
    if parts.scheme == "http" and parts.hostname not in ("localhost", "127.0.0.1", "::1"):
        log.warning("%s is not https: the API token is sent unencrypted, like the platform's secrets.", url)
    return url.strip().rstrip("/") + "/"


def _response_of(error: BaseException | None) -> requests.Response | None:
    """Return the HTTP response behind a python-jenkins error, from its exception chain."""
    while error is not None:
        if isinstance(error, requests.exceptions.HTTPError):
            return error.response
        error = error.__context__
    return None


def _extract_message(response: requests.Response) -> str:
    """Return Jenkins' error message on one line: the X-Error header, or else the page text."""
    headers: Mapping[str, str] = response.headers
    text = headers.get("X-Error") or re.sub(r"(?s)<(script|style|head)\b.*?</\1>|<[^>]*>", " ", response.text)
    words = " ".join(html.unescape(text).split()).rstrip(".")
    return words[:MESSAGE_LIMIT] or response.reason or "nothing"


def _not_jenkins(url: str, response: str, remedy: str = "") -> Unreachable:
    remedy = remedy or "Open the URL in a browser. Check its path, and that no other login page intercepts it."
    return Unreachable(url, f"it responds {response}.", remedy, "not-jenkins")


def _classify_failure(error: Exception) -> Exception:
    """Return _NotSentError or _LostError, depending on whether Jenkins may have received the request."""
    text = str(error)
    if "CERTIFICATE_VERIFY_FAILED" in text:
        match = re.search(r"certificate verify failed: ([^()]*)", text)
        return _NotSentError(f"its certificate is not valid: {match.group(1).strip() if match else 'unknown'}.")
    cause = error.__context__ if isinstance(error, jenkins.TimeoutException) else error
    if isinstance(cause, requests.exceptions.ConnectTimeout | requests.exceptions.SSLError):
        return _NotSentError("the connection failed.")
    reason = getattr(cause.args[0] if cause and cause.args else None, "reason", None)
    if type(reason).__name__ in ("NewConnectionError", "NameResolutionError"):
        return _NotSentError(f"it cannot be reached ({str(reason).rpartition(': ')[2].strip()}).")
    if isinstance(cause, requests.exceptions.Timeout):
        return _LostError("it did not respond in time.")
    return _LostError("it dropped the connection.")
