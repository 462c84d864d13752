"""Client for wordpress.org: lists versions of core, plugins and themes, and downloads their archives.

It is a shared public service, so requests are sequential and retries back off.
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
TIMEOUTS_S = (5.0, 60.0)  # connect timeout, read timeout
DOWNLOAD_S = 600.0  # total time limit for one archive
SIZE_LIMIT = 512 << 20
ATTEMPTS, PAUSE_S, LONGEST_PAUSE_S = 4, 2.0, 60.0
USER_AGENT = "thems-jobs (updates one shop)"


class _BusyError(Exception):
    """A retryable failure: rate limit, server error or incomplete download. `after_s` is from Retry-After."""

    def __init__(self, reason: str, after_s: float = 0.0) -> None:
        super().__init__(reason)
        self.after_s = after_s


class WordPressOrg:
    """The public API. Methods raise Unreachable if it fails to respond, and Refused for an unknown component."""

    def __init__(self, api: str = API, downloads: str = DOWNLOADS, pause_s: float = PAUSE_S) -> None:
        self._api, self._downloads, self._pause_s = api, downloads, pause_s
        self._attempts = ATTEMPTS
        self._session = create_session()
        self._session.headers["User-Agent"] = USER_AGENT

    def list_versions(self, key: str) -> dict[str, str]:
        """Return a component's download URLs by version, without insecure, pre-release or newer-than-stable ones."""
        if key == CORE:
            return self._core()
        kind, _, slug = key.partition("/")
        params = {
            "action": f"{kind.removesuffix('s')}_information", "request[slug]": slug, "request[fields][versions]": "1",
            "request[fields][sections]": "0",
        }  # fmt: skip
        result = self._request(key, f"{self._api}/{kind}/info/1.2/", params)
        if not isinstance(result, dict) or "error" in result:
            reason = str(result.get("description") or result.get("error", "")) if isinstance(result, dict) else ""
            known = self._nearest(kind, slug)
            raise Refused(
                "plugin-not-found", key, f"wordpress.org does not have it: {reason.rstrip('.') or 'unknown slug'}.",
                f"Did you mean {known}?" if known else "Check its slug in the site manifest, or use a folder or zip.",
            )  # fmt: skip
        with parsing_response("wordpress.org", f"{params['action']} for {slug}"):
            stable = (
                str(result["version"]) if isinstance(result["version"], int | float) else expect(result["version"], str)
            )
            older = {
                version: expect(url, str) for version, url in (result.get("versions") or {}).items()
                if version != "trunk" and sort_key(version) < sort_key(stable) and not is_prerelease(version)
            }  # fmt: skip
            return {**older, stable: expect(result["download_link"], str)}

    def _nearest(self, kind: str, slug: str) -> str:
        """Return the existing slug most similar to an unknown one, or ""."""
        params = {"action": f"query_{kind}", "request[search]": slug.replace("-", " "), "request[per_page]": "50"}
        try:
            result = self._request(slug, f"{self._api}/{kind}/info/1.2/", params)
            slugs = [str(found["slug"]) for found in result[kind]]
        except (Unreachable, KeyError, TypeError):
            return ""
        return next((name for name in get_close_matches(slug, slugs, 1) if name != slug), "")

    def _core(self) -> dict[str, str]:
        """Return the English builds of all secure core versions. Translations are downloaded separately."""
        result = self._request(CORE, f"{self._api}/core/stable-check/1.0/", {})
        with parsing_response("wordpress.org", "GET /core/stable-check/1.0/"):
            secure = [version for version, state in result.items() if expect(state, str) != "insecure"]
        return {version: f"{self._downloads}/release/wordpress-{version}.zip" for version in secure}

    def _request(self, key: str, url: str, params: Mapping[str, str]) -> Any:
        def fetch() -> Any:
            response = self._session.get(url, params=params, timeout=TIMEOUTS_S)
            _check_response(response)
            return response.json()

        return self._retry(key, fetch)

    def download(self, key: str, url: str, path: Path, secret: str = "") -> str:
        """Download an archive, set its mtime to the publication time, and return its SHA-256 checksum.

        `secret` replaces {key} in the URL and is redacted from errors.
        """

        def load() -> str:
            digest, size, deadline = hashlib.sha256(), 0, time.monotonic() + DOWNLOAD_S
            full = url.replace("{key}", secret)
            with self._session.get(full, stream=True, timeout=TIMEOUTS_S) as response, path.open("wb") as file:
                _check_response(response)
                if response.status_code != 200:
                    raise StepFailed(
                        key, f"{url} returned {response.status_code}.", "Try again later.", "plugin-not-found"
                    )
                for data in response.iter_content(1 << 20):
                    size += len(data)
                    digest.update(data)
                    file.write(data)
                    if size > SIZE_LIMIT or time.monotonic() > deadline:
                        raise _BusyError(f"it is too slow or too large: {size >> 20} MiB so far")
            expected = int(response.headers.get("Content-Length", size))
            if expected != size:
                raise _BusyError(f"{size} of {expected} bytes received")
            os.utime(path, (_published_at(response),) * 2)
            return digest.hexdigest()

        return str(self._retry(key, load, secret))

    def download_language(self, key: str, version: str, language: str, path: Path) -> tuple[str, str] | None:
        """Download a component's translation. Return (URL, SHA-256 checksum), or None if there is none."""
        kind, _, slug = key.partition("/")
        part = "core" if key == CORE else f"{kind.removesuffix('s')}/{slug}"
        url = f"{self._downloads}/translation/{part}/{version}/{language}.zip"
        try:
            return url, self.download(key, url, path)
        except StepFailed:
            return None

    def _retry(self, key: str, request: Any, secret: str = "") -> Any:
        def pause(state: RetryCallState) -> float:
            error = state.outcome.exception() if state.outcome else None
            wanted = error.after_s if isinstance(error, _BusyError) else 0.0
            return min(LONGEST_PAUSE_S, max(wanted, self._pause_s * 2.0 ** (state.attempt_number - 1)))

        retryable = (requests.RequestException, _BusyError, ValueError)
        attempts = Retrying(
            stop=stop_after_attempt(self._attempts), wait=pause, retry=retry_if_exception_type(retryable), reraise=True
        )
        try:
            response = attempts(request)
        except retryable as error:
            self._attempts = 1  # the service is down: do not repeat the retries for the next component
            message = str(error).replace(secret, "{key}") if secret else str(error)
            reason = " ".join(message.split())[:200]
            remedy = "The shop keeps its current release. Try again later."
            raise Unreachable("wordpress.org", f"{key}: {reason}.", remedy) from (None if secret else error)
        self._attempts = ATTEMPTS
        return response


def _check_response(response: requests.Response) -> None:
    """Raise _BusyError for a retryable status: 429 or 5xx."""
    if response.status_code == 429 or response.status_code >= 500:
        after = response.headers.get("Retry-After", "")
        raise _BusyError(f"it returned {response.status_code}", float(after) if after.isdigit() else 0.0)


def _published_at(response: requests.Response) -> float:
    """Return the Last-Modified time in Unix seconds, or 0 if the header is missing or invalid."""
    try:
        return parsedate_to_datetime(response.headers["Last-Modified"]).timestamp()
    except (KeyError, ValueError):
        return 0.0
