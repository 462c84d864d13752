"""The list of known holes, in the form of Wordfence Intelligence.

It has 160 MB and is read as it comes. What we need of it is kept in a file of a few MB, with a line for each hole.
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
from thems_jobs.core.schema.platform import VulnerabilityFeedConfig
from thems_jobs.core.shop.manifest import CORE
from thems_jobs.core.shop.vulnerabilities import ANY, VersionRange, Vulnerability
from thems_jobs.errors import Unreachable, expect, parsing_response
from thems_jobs.tls import create_session

TIMEOUTS_S = (5.0, 60.0)  # to connect, and without any data
FULL_REFRESH_S = 12 * 3600.0  # how often to load it from a server that does not say whether it has changed
KEY_LIMIT = 4096  # bytes
FIELDS = {"core": CORE, "plugin": "plugins/{}", "theme": "themes/{}"}


class VulnerabilityFeed:
    """The holes as they were last loaded, in a folder that may be lost."""

    def __init__(self, place: VulnerabilityFeedConfig, folder: Path) -> None:
        self._place, self._path = place, folder / "holes.jsonl"

    def get_age_s(self) -> float:
        """Return for how long the list may be out of date; infinite if there is none."""
        return time.time() - self._path.stat().st_mtime if self._path.exists() else float("inf")

    def find(self, keys: Collection[str]) -> list[Vulnerability]:
        """Return the known holes of these parts."""
        if not self._path.exists():
            return []
        with self._path.open() as lines:
            next(lines)  # what the server called this state of the list
            found = [json.loads(line) for line in lines if line.partition('"')[2].partition('"')[0] in keys]
        return [Vulnerability(key, title, tuple(VersionRange(**span) for span in spans)) for key, title, spans in found]

    def refresh(self) -> None:
        """Load the list if it has changed. Raise Unreachable if that is impossible; the old one stays."""
        mark = self._mark()
        if not mark and self.get_age_s() < FULL_REFRESH_S:
            return
        headers = {"If-None-Match": mark} if mark else {}
        if self._place.key_file:
            headers["Authorization"] = f"Bearer {read_text(Path(self._place.key_file), 'key', KEY_LIMIT).strip()}"
        try:
            with (
                create_session() as session,
                session.get(self._place.url, headers=headers, stream=True, timeout=TIMEOUTS_S) as answer,
            ):
                answer.raise_for_status()
                if answer.status_code == requests.codes.not_modified:
                    os.utime(self._path)
                else:
                    self._save(answer)
        except (requests.RequestException, urllib3.exceptions.HTTPError, ijson.JSONError, OSError) as error:
            why = " ".join(str(error).split())[:200]
            raise Unreachable(self._place.url, f"the list of known holes cannot be loaded: {why}.") from error

    def _mark(self) -> str:
        if not self._path.exists():
            return ""
        with self._path.open() as lines:
            return str(json.loads(next(lines)))

    def _save(self, answer: requests.Response) -> None:
        self._path.parent.mkdir(parents=True, exist_ok=True)
        new = self._path.with_suffix(".new")
        answer.raw.decode_content = True
        with new.open("w") as file, parsing_response(self._place.url, "GET of the vulnerability feed"):
            file.write(json.dumps(answer.headers.get("ETag", "")) + "\n")
            answer.raw.auto_close = False  # as urllib3 requires for BufferedReader
            body = io.BufferedReader(answer.raw)
            if not body.peek().lstrip().startswith(b"{"):  # null or a list would count as "no vulnerabilities"
                raise TypeError("expected a JSON object")
            for _, record in ijson.kvitems(body, ""):
                for hole in _parse_vulnerabilities(record):
                    spans = [asdict(span) for span in hole.spans]
                    file.write(json.dumps([hole.key, hole.title, spans]) + "\n")
        new.replace(self._path)


def _parse_vulnerabilities(record: Mapping[str, Any]) -> Iterator[Vulnerability]:
    """Given one record, return the hole in each part that it names."""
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
