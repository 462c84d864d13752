"""A fake wordpress.org, with responses shaped like the real ones and injectable faults.

It implements `core/stable-check`, `plugins/info/1.2` and `themes/info/1.2`, and serves the archives that they name.
"""

import io
import json
import threading
import zipfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

CORE = """<?php
$wp_version = '{version}';
$required_php_version = '7.4';
"""


def core(version: str) -> dict[str, str]:
    """Return the files of WordPress core that the jobs read."""
    return {
        "wp-includes/version.php": CORE.format(version=version), "index.php": "<?php echo 'a shop';",
        "wp-load.php": "<?php", "wp-content/plugins/hello.php": "<?php", "wp-config-sample.php": "<?php",
    }  # fmt: skip


def plugin(name: str, version: str, **headers: str) -> dict[str, str]:
    """Return the files of a plugin; `headers` use underscores for spaces, as in Requires_at_least."""
    more = "".join(f" * {key.replace('_', ' ')}: {value}\n" for key, value in headers.items())
    return {f"{name}.php": f"<?php\n/**\n * Plugin Name: {name}\n * Version: {version}\n{more} */\n", "readme.txt": ""}


def theme(name: str, version: str) -> dict[str, str]:
    """Return the files of a theme."""
    return {"style.css": f"/*\nTheme Name: {name}\nVersion: {version}\n*/\n", "index.php": "<?php"}


def zipped(folder: str, files: dict[str, str]) -> bytes:
    """Return an archive as wordpress.org makes them: all files in one folder."""
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for name, text in files.items():
            archive.writestr(zipfile.ZipInfo(f"{folder}/{name}"), text)
    return data.getvalue()


@dataclass
class WordPressServer:
    """The published archives, by component and version. `moods` are faults; each request consumes one."""

    url: str = ""
    offered: dict[str, dict[str, bytes]] = field(default_factory=dict)
    stable: dict[str, str] = field(default_factory=dict)  # a plugin's stable version, if that is not its newest
    translations: dict[str, bytes] = field(default_factory=dict)  # by plugin/SLUG/VERSION/LANGUAGE
    closed: set[str] = field(default_factory=set)
    insecure: set[str] = field(default_factory=set)  # versions of WordPress
    published: dict[str, float] = field(default_factory=dict)  # when, in unix seconds, by KEY@VERSION
    moods: list[str] = field(default_factory=list)  # busy, broken, half
    asked: list[str] = field(default_factory=list)

    def offer(self, key: str, version: str, files: dict[str, str]) -> None:
        """Publish a version. Publishing it again with other files simulates a misbehaving vendor."""
        self.offered.setdefault(key, {})[version] = zipped(key.rpartition("/")[2], files)

    def published_at(self, path: str) -> float:
        """Return when an archive was published: long ago, unless a test says otherwise."""
        name = path.removesuffix(".zip").rpartition("/get/")[2].replace("/release/wordpress-", "wordpress@")
        return self.published.get(name, 0.0)

    def answer(self, path: str, query: dict[str, list[str]]) -> tuple[int, bytes]:
        """Return the status and body for a request."""
        if path.startswith("/core/stable-check/"):
            newest = [*self.offered["wordpress"]][-1]
            states = {v: "latest" if v == newest else "outdated" for v in self.offered["wordpress"]}
            return 200, json.dumps(states | dict.fromkeys(self.insecure, "insecure")).encode()
        if path.endswith("/info/1.2/"):
            kind = path.split("/")[1]
            if "request[search]" in query:
                found = [{"slug": key.partition("/")[2]} for key in self.offered if key.startswith(f"{kind}/")]
                return 200, json.dumps({"info": {}, kind: found}).encode()
            return self._about(kind, query["request[slug]"][0])
        if path.startswith("/translation/"):
            data = self.translations.get(path.removeprefix("/translation/").removesuffix(".zip"))
            return (404, b"no") if data is None else (200, data)
        key, _, version = path.removesuffix(".zip").removeprefix("/get/").rpartition("@")
        if path.startswith("/release/wordpress-"):  # in other languages, there may be none yet
            key, version = "wordpress", path.rpartition("/wordpress-")[2].removesuffix(".zip")
        data = self.offered.get(key, {}).get(version)
        return (404, b"no") if data is None else (200, data)

    def _about(self, kind: str, slug: str) -> tuple[int, bytes]:
        key = f"{kind}/{slug}"
        if key in self.closed:
            told = {"error": "closed", "slug": slug, "closed": True, "reason": "security-issue",
                    "description": "This plugin has been closed as of May 3, 2026 and is not available."}  # fmt: skip
            return 404, json.dumps(told).encode()
        if key not in self.offered:
            return 404, b'{"error":"Plugin not found."}'
        versions = {version: f"{self.url}/get/{key}@{version}.zip" for version in self.offered[key]}
        stable = self.stable.get(key, [*versions][-1])
        told = {"slug": slug, "version": stable, "download_link": versions[stable], "requires": False,
                "versions": {**versions, "trunk": f"{self.url}/get/{key}.zip"}}  # fmt: skip
        return 200, json.dumps(told).encode()


@contextmanager
def wordpress_server() -> Iterator[WordPressServer]:
    """Run the server on a free local port."""
    world = WordPressServer()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True  # otherwise each body waits 40 ms for a delayed ACK

        def do_GET(self) -> None:
            parts = urlsplit(self.path)
            world.asked.append(parts.path)
            mood = world.moods.pop(0) if world.moods else ""
            status, body = world.answer(parts.path, parse_qs(parts.query))
            if mood in ("busy", "broken"):
                status, body = (429, b"later") if mood == "busy" else (502, b"<html>Bad Gateway</html>")
            self.send_response(status)
            if mood == "busy":
                self.send_header("Retry-After", "0")
            self.send_header("Content-Length", str(len(body)))
            if parts.path.endswith(".zip"):
                self.send_header("Last-Modified", formatdate(world.published_at(parts.path), usegmt=True))
            self.end_headers()
            self.wfile.write(body[: len(body) // 2] if mood == "half" else body)
            self.close_connection = mood == "half"

        def log_message(self, *_: object) -> None:
            """Keep the test's output readable."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        world.url = f"http://127.0.0.1:{server.server_address[1]}"
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield world
        server.shutdown()
