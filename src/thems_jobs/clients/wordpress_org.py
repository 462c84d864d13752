"""wordpress.org: which versions of WordPress, plugins and themes there are, and their archives.

It is asked one question at a time, and again only after a pause: it belongs to everybody.
"""

import hashlib
import os
import time
from collections.abc import Mapping
from difflib import get_close_matches
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Any

import requests
from tenacity import RetryCallState, Retrying, retry_if_exception_type, stop_after_attempt

from thems_jobs.core.shop.manifest import CORE
from thems_jobs.core.shop.versions import is_prerelease, sort_key
from thems_jobs.errors import Refused, StepFailed, Unreachable, expect, parsing_response
from thems_jobs.tls import create_session

API, DOWNLOADS = "https://api.wordpress.org", "https://downloads.wordpress.org"
TIMEOUTS_S = (5.0, 60.0)  # to connect, and without any data
DOWNLOAD_S = 600.0  # for one archive, however slowly it comes
SIZE_LIMIT = 512 << 20
ATTEMPTS, PAUSE_S, LONGEST_PAUSE_S = 4, 2.0, 60.0
USER_AGENT = "thems-jobs (updates one shop)"


class _BusyError(Exception):
    """It has no time for us, or its answer broke off; `after_s` is when it wants to be asked again."""

    def __init__(self, why: str, after_s: float = 0.0) -> None:
        super().__init__(why)
        self.after_s = after_s


class WordPressOrg:
    """The public API. Raise Unreachable if it gives no answer, Refused if it does not have what was asked for."""

    def __init__(self, api: str = API, downloads: str = DOWNLOADS, pause_s: float = PAUSE_S) -> None:
        self._api, self._downloads, self._pause_s = api, downloads, pause_s
        self._attempts = ATTEMPTS
        self._session = create_session()
        self._session.headers["User-Agent"] = USER_AGENT

    def list_versions(self, key: str) -> dict[str, str]:
        """Given a part's key, return the address of each version.

        None is insecure, unfinished or newer than its stable one.
        """
        if key == CORE:
            return self._core()
        kind, _, slug = key.partition("/")
        question = {
            "action": f"{kind.removesuffix('s')}_information", "request[slug]": slug, "request[fields][versions]": "1",
            "request[fields][sections]": "0",
        }  # fmt: skip
        told = self._request(key, f"{self._api}/{kind}/info/1.2/", question)
        if not isinstance(told, dict) or "error" in told:
            why = str(told.get("description") or told.get("error", "")) if isinstance(told, dict) else ""
            known = self._nearest(kind, slug)
            raise Refused(
                "part-unknown", key, f"wordpress.org does not have it: {why.rstrip('.') or 'no such part'}.",
                f"Did you mean {known}?" if known else "Check its name in the site's list, or name a folder or a zip.",
            )  # fmt: skip
        with parsing_response("wordpress.org", f"{question['action']} for {slug}"):
            stable = str(told["version"]) if isinstance(told["version"], int | float) else expect(told["version"], str)
            older = {
                version: expect(url, str) for version, url in (told.get("versions") or {}).items()
                if version != "trunk" and sort_key(version) < sort_key(stable) and not is_prerelease(version)
            }  # fmt: skip
            return {**older, stable: expect(told["download_link"], str)}

    def _nearest(self, kind: str, slug: str) -> str:
        """Return the name most like one that does not exist, or ""."""
        question = {"action": f"query_{kind}", "request[search]": slug.replace("-", " "), "request[per_page]": "50"}
        try:
            told = self._request(slug, f"{self._api}/{kind}/info/1.2/", question)
            there = [str(found["slug"]) for found in told[kind]]
        except (Unreachable, KeyError, TypeError):
            return ""
        return next((name for name in get_close_matches(slug, there, 1) if name != slug), "")

    def _core(self) -> dict[str, str]:
        """Return all secure versions, in English: translations come by themselves, and nothing waits for them."""
        told = self._request(CORE, f"{self._api}/core/stable-check/1.0/", {})
        with parsing_response("wordpress.org", "GET /core/stable-check/1.0/"):
            secure = [version for version, state in told.items() if expect(state, str) != "insecure"]
        return {version: f"{self._downloads}/release/wordpress-{version}.zip" for version in secure}

    def _request(self, key: str, url: str, question: Mapping[str, str]) -> Any:
        def ask() -> Any:
            answer = self._session.get(url, params=question, timeout=TIMEOUTS_S)
            _check_response(answer)
            return answer.json()

        return self._retry(key, ask)

    def download(self, key: str, url: str, path: Path, secret: str = "") -> str:
        """Write an archive to a file, dated as it was published; return its digest.

        `secret` stands for {key} in the URL, and is never said.
        """

        def load() -> str:
            digest, size, deadline = hashlib.sha256(), 0, time.monotonic() + DOWNLOAD_S
            full = url.replace("{key}", secret)
            with self._session.get(full, stream=True, timeout=TIMEOUTS_S) as answer, path.open("wb") as file:
                _check_response(answer)
                if answer.status_code != 200:
                    raise StepFailed(key, f"{url} answers {answer.status_code}.", "Try again later.", "part-unknown")
                for data in answer.iter_content(1 << 20):
                    size += len(data)
                    digest.update(data)
                    file.write(data)
                    if size > SIZE_LIMIT or time.monotonic() > deadline:
                        raise _BusyError(f"it is too slow or too large: {size >> 20} MiB so far")
            expected = int(answer.headers.get("Content-Length", size))
            if expected != size:
                raise _BusyError(f"{size} of {expected} bytes came")
            os.utime(path, (_published_at(answer),) * 2)
            return digest.hexdigest()

        return str(self._retry(key, load, secret))

    def download_language(self, key: str, version: str, language: str, path: Path) -> tuple[str, str] | None:
        """Write a part's translation to a file; return its address and digest, None if there is none."""
        kind, _, slug = key.partition("/")
        part = "core" if key == CORE else f"{kind.removesuffix('s')}/{slug}"
        url = f"{self._downloads}/translation/{part}/{version}/{language}.zip"
        try:
            return url, self.download(key, url, path)
        except StepFailed:
            return None

    def _retry(self, key: str, question: Any, secret: str = "") -> Any:
        def pause(state: RetryCallState) -> float:
            error = state.outcome.exception() if state.outcome else None
            wanted = error.after_s if isinstance(error, _BusyError) else 0.0
            return min(LONGEST_PAUSE_S, max(wanted, self._pause_s * 2.0 ** (state.attempt_number - 1)))

        trouble = (requests.RequestException, _BusyError, ValueError)
        attempts = Retrying(
            stop=stop_after_attempt(self._attempts), wait=pause, retry=retry_if_exception_type(trouble), reraise=True
        )
        try:
            answer = attempts(question)
        except trouble as error:
            self._attempts = 1  # it has had its time: the next part is not to wait as long
            said = str(error).replace(secret, "{key}") if secret else str(error)
            why = " ".join(said.split())[:200]
            remedy = "The shop goes on with what it has. Try again later."
            raise Unreachable("wordpress.org", f"{key}: {why}.", remedy) from (None if secret else error)
        self._attempts = ATTEMPTS
        return answer


def _check_response(answer: requests.Response) -> None:
    """Raise _BusyError for an answer that will be another one later."""
    if answer.status_code == 429 or answer.status_code >= 500:
        after = answer.headers.get("Retry-After", "")
        raise _BusyError(f"it answers {answer.status_code}", float(after) if after.isdigit() else 0.0)


def _published_at(answer: requests.Response) -> float:
    """Return when an archive was published, in unix seconds, or 0 if its server does not say."""
    try:
        return parsedate_to_datetime(answer.headers["Last-Modified"]).timestamp()
    except (KeyError, ValueError):
        return 0.0
