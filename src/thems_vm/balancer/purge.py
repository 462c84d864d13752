"""Cache purge: remove pages and media from this VM's caches, and report the HTTP status that clients now get.

Input on stdin: {"host": "shop.example.com", "objects": ["BUCKET/NAME", …], "addresses": ["/PATH", …]}. Media is purged
by object name, pages by URL path. Output: {"/PATH": [HTTP status, …], …} across the browser variants; 0 means no
response. If the purge fails: {"error": reason} and exit code 1. That is the command `forget`. `clear-pages` and
`clear-all` empty the page cache or all caches; they read nothing, and print {}.

The settings give the public listener (address, port, https_port) and the caches: HAProxy's at forget_port (0: none),
nginx's in folders. pictures_folder is too large to scan, so its file names are computed from the cache keys.
"""

import argparse
import hashlib
import http.client
import itertools
import json
import re
import socket
import ssl
import sys
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote_to_bytes, urlsplit

from thems_vm.common.errors import CommandFailed
from thems_vm.common.process import run

SETTINGS = Path("/etc/thems-memory.json")
TIMEOUT_S = 10
HEADER_BYTES = 16384  # bytes of a cache file to search for its key; a URL has at most 8000
KEY = re.compile(rb"\nKEY: ([^\n]*)\n")  # its last word is the URL path; see nginx.conf of load balancers and edges
# One browser per cache variant. The User-Agent is not thems-jobs, because that one bypasses the cache.
BROWSERS = [
    {"User-Agent": f"thems-memory bot{device}", "Accept-Encoding": encoding, "Accept": "*/*"}
    for device, encoding in itertools.product(("", " Mobile"), ("identity", "gzip"))
]


def main() -> int:
    parser = argparse.ArgumentParser(prog="thems-memory", description=__doc__.split("\n\n")[0])
    parser.add_argument("--settings", type=Path, default=SETTINGS)
    parser.add_argument("command", choices=["forget", "clear-pages", "clear-all"])
    arguments = parser.parse_args()
    settings = json.loads(arguments.settings.read_text())
    try:
        if arguments.command != "forget":
            clear(settings, with_media=arguments.command == "clear-all")
            print("{}")
            return 0
        request = json.load(sys.stdin)
        for name in request["objects"] if settings["forget_port"] else ():
            purge_object(settings["forget_port"], name)
        addresses = {normalize_path(address) for address in request["addresses"]}
        for folder in settings["folders"]:
            purge_pages(Path(folder), addresses)
        if settings["pictures_folder"]:
            purge_media(Path(settings["pictures_folder"]), addresses)
    except (OSError, http.client.HTTPException, CommandFailed) as error:
        print(json.dumps({"error": f"cache purge failed: {error}"}))
        return 1
    print(json.dumps({address: probe_variants(settings, request["host"], address) for address in request["addresses"]}))
    return 0


def clear(settings: dict[str, Any], with_media: bool) -> None:
    """Empty the page cache, which is the first of the folders, or all caches."""
    for folder in filter(None, [*settings["folders"], settings["pictures_folder"]][: None if with_media else 1]):
        for path in Path(folder).rglob("*"):
            if not path.suffix and path.is_file():  # nginx is still writing those with a suffix
                path.unlink(missing_ok=True)
    if with_media and settings["forget_port"]:  # only a reload empties HAProxy's cache; it drops no connection
        run("systemctl", "reload", "haproxy", timeout_s=3 * TIMEOUT_S)


def purge_object(port: int, name: str) -> None:
    """Purge an S3 object from HAProxy's cache. Raise OSError unless HAProxy returns 200."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request("DELETE", quote(f"/{name}"))
        if (status := connection.getresponse().status) != 200:
            raise OSError(f"HAProxy returned HTTP {status}")


def purge_pages(folder: Path, addresses: set[bytes]) -> None:
    """Purge these paths from nginx's page cache, for all hosts, devices and ad tracking parameters."""
    for page in folder.glob("*") if folder.is_dir() else ():
        with suppress(FileNotFoundError):  # nginx may have evicted it
            with page.open("rb") as file:
                key = KEY.search(file.read(HEADER_BYTES))
            if key and normalize_path(key[1].rpartition(b" ")[2].decode(errors="replace")) in addresses:
                page.unlink()


def purge_media(folder: Path, addresses: set[bytes]) -> None:
    """Purge these paths from nginx's media cache, which is keyed by path alone and uses levels=1:2."""
    for address in addresses:
        name = hashlib.md5(address, usedforsecurity=False).hexdigest()
        (folder / name[-1] / name[-3:-1] / name).unlink(missing_ok=True)


def normalize_path(address: str) -> bytes:
    """Return a URL path in canonical form: percent-decoded, without query string or trailing slash."""
    return unquote_to_bytes(urlsplit(f"//host{address}").path).rstrip(b"/")


def probe_variants(settings: dict[str, Any], host: str, address: str) -> list[int]:
    """Return the distinct HTTP statuses of a path across all browser variants; 0 for no response."""
    return sorted({probe(settings, host, address, browser) for browser in BROWSERS})


def probe(settings: dict[str, Any], host: str, address: str, browser: dict[str, str]) -> int:
    """Return the status of a HEAD request to this VM. The connection is local, so the certificate is not verified."""
    port = settings["https_port"] or settings["port"]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # the default context would load every CA for each request
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    try:
        with socket.create_connection((settings["address"], port), TIMEOUT_S) as raw:
            connection = http.client.HTTPConnection(host, timeout=TIMEOUT_S)
            connection.sock = context.wrap_socket(raw, server_hostname=host) if settings["https_port"] else raw
            with closing(connection):
                connection.request("HEAD", quote(address, safe="/%?&=+~!$'()*,;:@"), headers=browser)
                return connection.getresponse().status
    except (OSError, http.client.HTTPException):
        return 0
