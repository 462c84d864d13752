"""Client for a vulnerability feed in the format of Wordfence Intelligence.

The feed (160 MB) is parsed as a stream. The needed fields are cached in a file of a few MB, one line per vulnerability.
"""

import io
import json
import os
import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import ijson
import requests
import urllib3

from thems_jobs.config.yaml_loader import read_text
from thems_jobs.core.schema.shop import VulnerabilityFeedConfig
from thems_jobs.core.shop.manifest import CORE
from thems_jobs.core.shop.vulnerabilities import ANY, VersionRange, Vulnerability
from thems_jobs.errors import Unreachable, expect, parsing_response
from thems_jobs.tls import create_session

TIMEOUTS_S = (5.0, 60.0)  # connect timeout, read timeout
FULL_REFRESH_S = 12 * 3600.0  # download interval if the server sends no ETag
KEY_LIMIT = 4096  # bytes
FIELDS = {"core": CORE, "plugin": "plugins/{}", "theme": "themes/{}"}


class VulnerabilityFeed:
    """The last downloaded state of the feed, in a disposable cache directory."""

    def __init__(self, config: VulnerabilityFeedConfig, folder: Path) -> None:
        self._config, self._path = config, folder / "holes.jsonl"

    def get_age_s(self) -> float:
        """Return the seconds since the cache was last known to be current; infinity if there is no cache."""
        return time.time() - self._path.stat().st_mtime if self._path.exists() else float("inf")

    def find(self, keys: Collection[str]) -> list[Vulnerability]:
        """Return the cached vulnerabilities of these components (manifest keys such as `plugins/SLUG`)."""
        if not self._path.exists():
            return []
        with self._path.open() as lines:
            next(lines)  # the ETag
            found = [json.loads(line) for line in lines if line.partition('"')[2].partition('"')[0] in keys]
        return [Vulnerability(key, title, tuple(VersionRange(**span) for span in spans)) for key, title, spans in found]

    def refresh(self) -> None:
        """Download the feed if it has changed. On failure, raise Unreachable and keep the old cache."""
        etag = self._read_etag()
        if not etag and self.get_age_s() < FULL_REFRESH_S:
            return
        headers = {"If-None-Match": etag} if etag else {}
        if self._config.key_file:
            headers["Authorization"] = f"Bearer {read_text(Path(self._config.key_file), 'key', KEY_LIMIT).strip()}"
        try:
            with (
                create_session() as session,
                session.get(self._config.url, headers=headers, stream=True, timeout=TIMEOUTS_S) as response,
            ):
                response.raise_for_status()
                if response.status_code == requests.codes.not_modified:
                    os.utime(self._path)
                else:
                    self._save(response)
        except (requests.RequestException, urllib3.exceptions.HTTPError, ijson.JSONError, OSError) as error:
            reason = " ".join(str(error).split())[:200]
            raise Unreachable(self._config.url, f"the vulnerability feed cannot be downloaded: {reason}.") from error

    def _read_etag(self) -> str:
        if not self._path.exists():
            return ""
        with self._path.open() as lines:
            return str(json.loads(next(lines)))

    def _save(self, response: requests.Response) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        new = self._path.with_suffix(".new")
        response.raw.decode_content = True
        with new.open("w") as file, parsing_response(self._config.url, "GET of the vulnerability feed"):
            file.write(json.dumps(response.headers.get("ETag", "")) + "\n")
            response.raw.auto_close = False  # as urllib3 requires for BufferedReader
            body = io.BufferedReader(response.raw)
            if not body.peek().lstrip().startswith(b"{"):  # null or a list would count as "no vulnerabilities"
                raise TypeError("expected a JSON object")
            for _, record in ijson.kvitems(body, ""):
                for vulnerability in _parse_vulnerabilities(record):
                    spans = [asdict(span) for span in vulnerability.spans]
                    file.write(json.dumps([vulnerability.key, vulnerability.title, spans]) + "\n")
        new.replace(self._path)


def _parse_vulnerabilities(record: Mapping[str, Any]) -> Iterator[Vulnerability]:
    """Yield one vulnerability for each component that a feed record names."""
    title = " ".join(str(word) for word in (record.get("cve"), record["title"]) if word)
    for software in record["software"]:
        spans = tuple(
            VersionRange(
                str(span.get("from_version") or ANY), str(span.get("to_version") or ANY),
                not span.get("from_inclusive", True), not span.get("to_inclusive", True),
            )
            for span in software["affected_versions"].values()
        )  # fmt: skip
        if software["type"] in FIELDS and not record.get("informational"):
            yield Vulnerability(FIELDS[software["type"]].format(expect(software["slug"], str)), title, spans)
