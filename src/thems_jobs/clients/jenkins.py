"""A Jenkins controller: reads, creates, updates and disables its jobs. The only module that uses python-jenkins.

Reads are retried. A write is sent once: if its answer is lost, it raises Transient, and the caller checks what
happened.
"""

import html
import logging
import re
from collections.abc import Callable, Mapping
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urljoin, urlsplit

import jenkins
import requests
from tenacity import Retrying, retry_if_exception_type, stop_after_attempt, wait_exponential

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

# The whole retry policy, for reads; a write is repeated only if it was refused for an old crumb.
READ_ATTEMPTS = 3
READ_PAUSE = wait_exponential(multiplier=0.3, max=3)

CONNECT_S = 5.0  # to open a connection, TLS included
TIMEOUT_S = 30.0  # for an answer; garbage collection can pause a busy controller for seconds
MESSAGE_LIMIT = 200  # how many characters of Jenkins' message to pass on
WHO_AM_I = "/me/api/json"  # its answer always has the header X-Jenkins; answers about a config.xml never do

# The page that lists a user's API tokens; no part of the API does. Dates are as the asked language writes them.
TOKENS, ISO_DATES = "me/security/", {"Accept-Language": "sv"}
TOKEN = re.compile(
    r'class="token-name">(?P<name>[^<]*)<(?:(?!class="token-name").)*?token-creation"[^>]*>[^<]*?(?P<day>\d{4}-\d\d-\d\d)',
    re.DOTALL,
)

T = TypeVar("T")


class _NotSentError(Exception):
    """No connection could be made, so Jenkins never got the request."""


class _LostError(Exception):
    """The request was sent, but no answer came: it may have been carried out."""


class _MissingError(Exception):
    """Jenkins has nothing by that name, or does not show it to us."""


class _BrokenError(Exception):
    """Jenkins answers, but fails to do what was asked; usually it will fail again."""


class _OldCrumbError(Exception):
    """The crumb, which proves that a form is Jenkins' own, belongs to a session that has ended."""


class Jenkins:
    """One controller, as one user with an API token."""

    def __init__(
        self, url: str, user: str, token: str, ca_file: Path | None = None, timeout_s: float = TIMEOUT_S
    ) -> None:
        """Given its URL and our user, connect only when first used. Raise UsageError if the URL is invalid."""
        self.url, self._user = _normalize_url(url), user
        self._api = jenkins.Jenkins(self.url, user, token, timeout=(min(CONNECT_S, timeout_s), timeout_s))
        session = self._api._session
        session.trust_env = False  # no proxy, no other CA, no .netrc
        session.mount("https://", TlsAdapter(create_context(ca_file)))  # regardless of PYTHONHTTPSVERIFY
        session.hooks["response"].append(self._inspect)

    def fetch_user_id(self) -> str:
        """Return our user id in Jenkins; a first request that shows whether Jenkins is there and accepts us."""
        found = self._read("", self._api.get_whoami)
        with parsing_response(self.url, f"GET {WHO_AM_I}"):
            return expect(found.get("id", ""), str)

    def fetch_token_expiries(self) -> dict[str, float]:
        """Return when our user's API tokens end, by name, in unix seconds.

        New versions give a token 30 days unless somebody chooses otherwise. Older ones tell nothing.
        """
        try:
            page = str(self._read("", self._api.jenkins_open, requests.Request("GET", self.url + TOKENS, ISO_DATES)))
            ends = {html.unescape(found["name"]): date.fromisoformat(found["day"]) for found in TOKEN.finditer(page)}
        except (ThemsError, _MissingError, ValueError):  # only a warning depends on it
            return {}
        return {name: datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp() for name, day in ends.items()}

    def list_jobs(self, folder: str) -> list[str] | None:
        """Given a folder, return the full names of everything in it, or None if there is no such folder."""
        path = "/".join(f"job/{part}" for part in folder.split("/"))
        try:
            found = self._read(folder, self._api.get_info, path, "?tree=jobs[name]")
        except _MissingError:
            return None
        with parsing_response(self.url, f"GET /{path}/api/json"):
            return [f"{folder}/{expect(job['name'], str)}" for job in expect(found.get("jobs", []), list)]

    def fetch_config(self, name: str) -> str | None:
        """Given a job's full name, return its config.xml, or None if there is no such job."""
        try:
            text: str = self._read(name, self._api.get_job_config, name)
        except _MissingError:
            return None
        if re.match(r"\s*<(!doctype\s+)?html", text, re.IGNORECASE):
            raise _not_jenkins(self.url, "with a web page instead of config.xml")
        return text

    def create(self, name: str, xml: str) -> None:
        """Given the full name of a job or folder, create it. Raise Transient if it may exist in spite of an error."""
        self._write(name, self._api.create_job, name, xml)

    def update(self, name: str, xml: str) -> None:
        """Given a job's full name, replace its config.xml; its builds stay."""
        self._write(name, self._api.reconfig_job, name, xml)

    def disable(self, name: str) -> None:
        """Given a job's full name, disable it; its builds stay."""
        self._write(name, self._api.disable_job, name)

    def _read(self, name: str, call: Callable[..., Any], *arguments: object) -> Any:
        """Send a request that changes nothing; repeat it if there is no answer. Raise _MissingError for a 404."""
        tries = Retrying(
            retry=retry_if_exception_type((_NotSentError, _LostError, _BrokenError, Transient)),
            stop=stop_after_attempt(READ_ATTEMPTS), wait=READ_PAUSE, reraise=True,
        )  # fmt: skip
        try:
            return tries(self._request, name, call, *arguments)
        except (_NotSentError, _LostError) as error:
            raise self._unanswered(error) from error
        except Transient as error:
            raise Unreachable(error.subject, error.detail, "Check whether Jenkins is up, or overloaded.") from error
        except _BrokenError as error:
            raise StepFailed(name or self.url, str(error), "Jenkins' own log says why.") from error

    def _write(self, name: str, call: Callable[..., Any], *arguments: object) -> None:
        """Request a change once; a second time only if Jenkins refused it because of an old crumb."""
        try:
            try:
                self._request(name, call, *arguments)
            except _OldCrumbError:
                self._api.crumb = None
                self._request(name, call, *arguments)
        except _OldCrumbError as error:
            raise StepFailed(name, "Jenkins does not accept the crumbs that it hands out.") from error
        except _MissingError as error:
            raise StepFailed(name, "it, or its folder, does not exist, or is hidden from us.") from error
        except _NotSentError as error:
            raise self._unanswered(error) from error
        except (_LostError, _BrokenError) as error:  # the second comes from the lookups before and after the change
            raise Transient(name, f"{error} The change may have been made all the same.") from error

    def _request(self, name: str, call: Callable[..., T], *arguments: object) -> T:
        """Send one request, and translate every exception of python-jenkins and requests."""
        try:
            return call(*arguments)
        except jenkins.TimeoutException as error:
            raise _classify_failure(error) from error
        except (jenkins.JenkinsException, requests.exceptions.HTTPError) as error:
            raise self._translated(name, error) from error
        except requests.exceptions.RequestException as error:
            raise _classify_failure(error) from error
        except (ValueError, KeyError, TypeError, AttributeError) as error:  # JSON, but not as Jenkins writes it
            raise _not_jenkins(self.url, f"{call.__name__} with something that makes no sense") from error

    def _translated(self, name: str, error: Exception) -> Exception:
        """Given an error from Jenkins, return what it means."""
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
        code, said = response.status_code, _extract_message(response)
        if code == 401:
            return Unreachable(
                self.url, f"it does not accept the API token of {self._user}.",
                "Create one in Jenkins (user menu, Security, API Token) and put it into THEMS_JENKINS_TOKEN_FILE.",
                "jenkins-token-refused",
            )  # fmt: skip
        if code == 403 and "crumb" in said.lower():
            return _OldCrumbError()
        if code == 403:
            return Refused(
                "jenkins-permission-missing", subject, f"{self._user} may not do this: {said}.",
                "Give that user the permissions listed in docs/runbooks/jenkins-permission-missing.md.",
            )  # fmt: skip
        if code == 404:
            return _MissingError()
        if code == 500 and response.request.method == "GET":
            return _BrokenError(f"Jenkins answers 500: {said}.")
        if code in (429, 502, 503, 504):
            return Transient(subject, f"Jenkins answers {code}: {said}.")
        hint = " It may exist but be hidden from us: grant Job/Read." if "already exists" in said else ""
        return StepFailed(subject, f"Jenkins answers {code}: {said}.{hint}")

    def _inspect(self, response: requests.Response, **_: object) -> None:
        """Given any answer, make sure that it comes from our Jenkins, and is decoded correctly."""
        response.encoding = "utf-8"  # requests would guess where Jenkins does not say
        if response.is_redirect:
            there = urljoin(response.url, response.headers["location"])
            if urlsplit(there)[:2] != urlsplit(self.url)[:2]:
                where = "{0.scheme}://{0.netloc}".format(urlsplit(there))
                raise _not_jenkins(
                    self.url, f"with a redirect to {where}", "Use the address that Jenkins itself is configured with."
                )
        elif (
            WHO_AM_I in response.url
            and response.status_code < 500
            and response.status_code != 401
            and "X-Jenkins" not in response.headers
        ):
            raise _not_jenkins(self.url, f"{response.status_code}, but not as Jenkins would")

    def _unanswered(self, error: Exception) -> ThemsError:
        if "certificate" in str(error):
            remedy = "Renew it, or name the authority that signed it with --ca-file."
            return Unreachable(self.url, str(error), remedy, "certificate-invalid")
        return Unreachable(self.url, str(error), "Check whether Jenkins is up, then run the same command again.")


def _normalize_url(url: str) -> str:
    """Given a URL, return it with one slash at the end. Raise UsageError if we cannot use it."""
    subject = "--jenkins-url"
    try:
        parts = urlsplit(url.strip())
        wrong = parts.scheme not in ("http", "https") or not parts.hostname or bool(parts.query or parts.fragment)
        named = parts.username is not None
        _ = parts.port
    except ValueError:
        wrong, named = True, False
    if named:
        raise UsageError(
            "usage",
            subject,
            ["it contains a user name or password: set THEMS_JENKINS_USER and THEMS_JENKINS_TOKEN_FILE instead."],
        )
    if wrong:
        raise UsageError("usage", subject, [f"found {url!r}, expected for example https://jenkins.example.com/."])
    if parts.scheme == "http" and parts.hostname not in ("localhost", "127.0.0.1", "::1"):
        log.warning("%s is not https: anybody on the network path can read the API token.", url)
    return url.strip().rstrip("/") + "/"


def _response_of(error: BaseException | None) -> requests.Response | None:
    """Given an error of python-jenkins, return the response that caused it, from further down the chain."""
    while error is not None:
        if isinstance(error, requests.exceptions.HTTPError):
            return error.response
        error = error.__context__
    return None


def _extract_message(response: requests.Response) -> str:
    """Given an answer, return Jenkins' message in one line: the header X-Error, or the text of the page."""
    headers: Mapping[str, str] = response.headers
    text = headers.get("X-Error") or re.sub(r"(?s)<(script|style|head)\b.*?</\1>|<[^>]*>", " ", response.text)
    words = " ".join(html.unescape(text).split()).rstrip(".")
    return words[:MESSAGE_LIMIT] or response.reason or "nothing"


def _not_jenkins(url: str, answer: str, remedy: str = "") -> Unreachable:
    remedy = remedy or "Open the address in a browser: it needs the right path, and no other login page in front of it."
    return Unreachable(url, f"it answers {answer}.", remedy, "not-jenkins")


def _classify_failure(error: Exception) -> Exception:
    """Given why no answer came, return an error that says whether the request may have been carried out."""
    text = str(error)
    if "CERTIFICATE_VERIFY_FAILED" in text:
        why = re.search(r"certificate verify failed: ([^()]*)", text)
        return _NotSentError(f"its certificate is not valid: {why.group(1).strip() if why else 'unknown'}.")
    cause = error.__context__ if isinstance(error, jenkins.TimeoutException) else error
    if isinstance(cause, requests.exceptions.ConnectTimeout | requests.exceptions.SSLError):
        return _NotSentError("no connection can be made.")
    reason = getattr(cause.args[0] if cause and cause.args else None, "reason", None)
    if type(reason).__name__ in ("NewConnectionError", "NameResolutionError"):
        return _NotSentError(f"it cannot be reached ({str(reason).rpartition(': ')[2].strip()}).")
    if isinstance(cause, requests.exceptions.Timeout):
        return _LostError("it did not answer in time.")
    return _LostError("it dropped the connection.")
