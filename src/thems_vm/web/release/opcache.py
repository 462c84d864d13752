"""The blue-green PHP-FPM instances.

OPcache never evicts compiled code, and each release has new paths. So the standby instance restarts for each release.
"""

import json
import socket
import struct
from argparse import Namespace
from contextlib import suppress
from pathlib import Path
from typing import cast
from urllib.parse import urlsplit

from thems_vm.common.errors import CommandFailed
from thems_vm.web.release.layout import (
    CURRENT,
    LIVE_PHP,
    NEXT,
    PAGE_TIMEOUT_S,
    SETTINGS,
    SHOP,
    STANDBY_PHP,
    Json,
    run_patiently,
    set_link,
)

OPCACHE_SCRIPT = SHOP / "health" / "memory.php"
STATUS_TIMEOUT_S = 0.5  # how long to wait for the OPcache status; in a traffic spike, this delays scaling out
MAX_STALE_FILES = 50  # files of another release that may enter OPcache during a switch
WARMUP_PAGES = ("/", "/shop/", "/cart/", "/checkout/", "/my-account/", "/wp-json/")


def reload_php(_arguments: Namespace) -> Json:
    """Reload PHP's settings without downtime: swap to a restarted instance while the old one finishes its requests."""
    _finish_swap()
    restart_php(STANDBY_PHP)
    prepare(CURRENT.resolve())
    swap()
    restart_php(STANDBY_PHP, "--no-block")
    return {}


def prepare(folder: Path) -> None:
    """Prepare the standby instance for a release: clear other releases from OPcache, and warm it with common pages."""
    _finish_swap()
    set_link(NEXT, folder)
    if set(read_opcache(STANDBY_PHP)["files"]) - {folder.name}:
        restart_php(STANDBY_PHP)
    with suppress(OSError):  # after one timeout, skip the rest; the smoke test detects broken pages
        for path in WARMUP_PAGES:
            warm_page(STANDBY_PHP, path)


def warm_page(php: Path, path: str) -> None:
    """Request a page of the next release so that PHP compiles its code. The response is ignored.

    opcache_compile_file() is no alternative: in PHP 8.2, code that it compiled misses classes declared later in a file.
    """
    address = urlsplit(json.loads(SETTINGS.read_text())["address"]) if SETTINGS.exists() else urlsplit("http://shop")
    page = {
        "SCRIPT_FILENAME": str(NEXT / "index.php"), "SCRIPT_NAME": "/index.php", "REQUEST_METHOD": "GET",
        "REQUEST_URI": path, "HTTP_HOST": address.netloc, "HTTP_X_FORWARDED_PROTO": address.scheme,
        "HTTP_USER_AGENT": "thems-jobs", "REMOTE_ADDR": "127.0.0.1", "SERVER_PROTOCOL": "HTTP/1.1",
        "SERVER_NAME": address.hostname or "", "SERVER_PORT": "80", "QUERY_STRING": urlsplit(path).query,
    }  # fmt: skip
    request_php(php, page, b"", PAGE_TIMEOUT_S)


def swap() -> None:
    """Swap the live and standby PHP-FPM instances. Requests in flight finish on their instance."""
    live, other = LIVE_PHP.readlink(), STANDBY_PHP.readlink()
    set_link(LIVE_PHP, other)
    set_link(STANDBY_PHP, live)


def _finish_swap() -> None:
    """Point the standby link to the other instance if a killed `swap` has left both on the live one."""
    if (live := LIVE_PHP.readlink()) == STANDBY_PHP.readlink():
        set_link(STANDBY_PHP, live.with_stem("shop-2" if live.stem == "shop-1" else "shop-1"))


def restart_php(php: Path, *options: str) -> None:
    """Gracefully restart the PHP-FPM instance behind a socket link."""
    run_patiently("systemctl", "restart", *options, f"shop-php@{php.readlink().stem.removeprefix('shop-')}")


def check_opcache() -> str:
    """Return a warning if the live OPcache is full or has other releases; "" if not, or if PHP is too busy to reply."""
    try:
        status = read_opcache(LIVE_PHP, timeout_s=STATUS_TIMEOUT_S)
    except CommandFailed:
        return ""
    others = sum(map(len, status["files"].values())) - len(status["files"].get(CURRENT.resolve().name, []))
    if status["full"]:
        return f"OPcache is full, including {others} files of other releases"
    return f"OPcache holds {others} files of other releases" if others > MAX_STALE_FILES else ""


def read_opcache(php: Path, timeout_s: float = PAGE_TIMEOUT_S) -> Json:
    """Return an instance's OPcache status (memory.php): {"full": bool, "files": {release: [file, ...]}}."""
    page = {"SCRIPT_FILENAME": str(OPCACHE_SCRIPT), "REQUEST_METHOD": "GET", "FOLDER": str(NEXT.resolve())}
    try:
        response = request_php(php, page, b"", timeout_s)
        return cast(Json, json.loads(response.partition(b"\r\n\r\n")[2]))
    except (OSError, ValueError) as error:
        raise CommandFailed(f"PHP-FPM at {php} does not respond: {error}") from None


def request_php(php: Path, page: dict[str, str], data: bytes, timeout_s: float) -> bytes:
    """Send a FastCGI request to the socket `php` and return its stdout. Each record has an 8-byte header."""

    def pack(kind: int, data: bytes) -> bytes:
        return struct.pack("!BBHHBB", 1, kind, 1, len(data), 0, 0) + data

    page |= {"CONTENT_TYPE": "application/json", "CONTENT_LENGTH": str(len(data))}
    env = b"".join(struct.pack("!II", len(k) | 1 << 31, len(v) | 1 << 31) + (k + v).encode() for k, v in page.items())
    body = b"".join(pack(5, data[at : at + 65535]) for at in range(0, len(data), 65535)) + pack(5, b"")
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        connection.connect(str(php))
        connection.sendall(pack(1, struct.pack("!HB5x", 1, 0)) + pack(4, env) + pack(4, b"") + body)
        response, found = connection.makefile("rb"), b""
        while header := response.read(8):
            _, kind, _, size, padding, _ = struct.unpack("!BBHHBB", header)
            found += response.read(size + padding)[:size] if kind == 6 else response.read(size + padding)[:0]
    return found
