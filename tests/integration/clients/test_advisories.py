"""The vulnerability feed is downloaded only when it has changed, and parsed as a stream."""

import json
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from thems_jobs.clients.advisories import VulnerabilityFeed
from thems_jobs.core.schema.shop import VulnerabilityFeedConfig
from thems_jobs.core.shop.lockfile import Locked
from thems_jobs.core.shop.vulnerabilities import vulnerable_components
from thems_jobs.errors import Unreachable

pytestmark = pytest.mark.python313


def record(title: str, slug: str, first: str, last: str, kind: str = "plugin", **more: object) -> dict[str, object]:
    """Return a feed record that affects the versions from `first` to `last`, both included."""
    span = {"from_version": first, "from_inclusive": True, "to_version": last, "to_inclusive": True}
    software = {"type": kind, "name": slug, "slug": slug, "affected_versions": {f"{first} - {last}": span}}
    return {"title": title, "cve": "CVE-2026-1", "software": [software], "informational": False, **more}


class Feed:
    """A feed server that supports conditional requests by ETag."""

    def __init__(self) -> None:
        self.records = {
            "a": record("Hats <= 2.1 - Anybody may read orders", "hats", "*", "2.1"),
            "b": record("WordPress 6.8 - Something else", "wordpress", "6.8", "6.8.2", "core"),
            "c": record("Hats - A thought", "hats", "*", "*", informational=True),
        }
        self.status, self.sent, self.keys, self.mark = 200, 0, list[str | None](), '"1"'
        self.half = False  # whether responses are truncated
        feed = self

        class Answer(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                feed.keys.append(self.headers["Authorization"])
                known = feed.mark and self.headers["If-None-Match"] == feed.mark
                self.send_response(304 if known else feed.status)
                if feed.mark:
                    self.send_header("ETag", feed.mark)
                self.end_headers()
                if not known:
                    feed.sent += 1
                    text = json.dumps(feed.records).encode()
                    self.wfile.write(text[: len(text) // 2] if feed.half else text)

            def log_message(self, *_: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Answer)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()


@pytest.fixture
def feed() -> Iterator[Feed]:
    feed = Feed()
    yield feed
    feed.server.shutdown()
    feed.server.server_close()


@pytest.fixture
def known(feed: Feed, tmp_path: Path) -> VulnerabilityFeed:
    (tmp_path / "key").write_text("sesame\n")
    (tmp_path / "key").chmod(0o600)
    url = f"http://127.0.0.1:{feed.server.server_port}/production"
    return VulnerabilityFeed(VulnerabilityFeedConfig(url, str(tmp_path / "key")), tmp_path / "cache")


def test_only_vulnerabilities_of_the_installed_versions_are_reported(known: VulnerabilityFeed, feed: Feed) -> None:
    known.refresh()
    assert feed.keys == ["Bearer sesame"]
    parts = {
        "plugins/hats": Locked("2.1", "", ""), "wordpress": Locked("6.8.3", "", ""), "themes/hats": Locked("1", "", "")
    }  # fmt: skip
    found = known.find([*parts])
    assert vulnerable_components(parts, found) == {
        "plugins/hats": "hats 2.1: CVE-2026-1 Hats <= 2.1 - Anybody may read orders"
    }  # fmt: skip
    assert vulnerable_components({"plugins/hats": Locked("2.1.1", "", "")}, found) == {}
    assert vulnerable_components({"wordpress": Locked("6.8.2", "", "")}, found).keys() == {"wordpress"}


def test_the_feed_is_downloaded_only_if_it_has_changed(known: VulnerabilityFeed, feed: Feed) -> None:
    for _ in range(3):
        known.refresh()
    assert feed.sent == 1
    feed.mark, feed.records = '"2"', {}
    known.refresh()
    assert (feed.sent, known.find(["plugins/hats"])) == (2, [])
    feed.mark = ""
    for _ in range(3):
        known.refresh()
    assert feed.sent == 3, "without an ETag, the feed is downloaded only twice a day"


@pytest.mark.parametrize("trouble", ["down", "truncated", "invalid"])
def test_a_failed_download_keeps_the_cached_feed(known: VulnerabilityFeed, feed: Feed, trouble: str) -> None:
    assert known.get_age_s() == float("inf")
    known.refresh()
    feed.mark = '"2"'
    feed.status, feed.half = 503 if trouble == "down" else 200, trouble == "truncated"
    if trouble == "invalid":
        feed.records = {"x": {"title": "of something else"}}
    message = "'software' is missing" if trouble == "invalid" else "the vulnerability feed cannot be downloaded"
    with pytest.raises(Unreachable, match=message):
        known.refresh()
    assert known.find(["plugins/hats"])
    assert known.get_age_s() < 60


def test_a_feed_of_80_mb_needs_little_memory(feed: Feed, tmp_path: Path) -> None:
    words = "x" * 4000  # descriptions and references, which the client discards
    feed.records = {str(n): record("XSS", f"hats-{n}", "*", "1", description=words) for n in range(20_000)}
    url = f"http://127.0.0.1:{feed.server.server_port}/production"
    code = (
        "import resource, sys; from pathlib import Path; from thems_jobs.clients.advisories import VulnerabilityFeed;"
        "from thems_jobs.core.schema.shop import VulnerabilityFeedConfig;"
        "known = VulnerabilityFeed(VulnerabilityFeedConfig(sys.argv[1]), Path(sys.argv[2]));"
        "before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss; known.refresh();"
        "assert len(known.find(['plugins/hats-7'])) == 1;"
        "print(resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before)"
    )
    command = [sys.executable, "-c", code, url, str(tmp_path / "large")]
    done = subprocess.run(command, capture_output=True, text=True, env={**os.environ}, check=True)
    assert int(done.stdout) < 20_000, "KiB more than before"
