"""The tests' WordPress shop: its site directory, its web servers, and its customers."""

import json
import re
import shutil
import struct
import subprocess
import threading
import time
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import requests

from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import lab_command, run_lab
from tests.lab.shop import Shop, Vm
from thems_jobs import resources
from thems_jobs.config.platform_file import read_platform
from thems_jobs.lab.acme_server import get_root_certificate_path
from thems_jobs.lab.http_adapter import HostHeaderAdapter

VERSION = "Version: "
OLD_NONCE = r"POST /wp-json/wc/store/v1/\S+: HTTP 403"
PAGE_S = 120  # the longest that a page may take


class Browser(requests.Session):
    """A browser on the lab host, which sends the shop's Host header.

    It bypasses the page cache unless `cached` is set, so that a test sees what the web servers do.
    """

    def __init__(self, shop: Shop, cached: bool = False) -> None:
        super().__init__()
        self.headers["Accept"] = "*/*" if cached else "application/xhtml+xml"
        self.headers["Host"] = urlsplit(shop.layout.shop).netloc
        self.computer = shop.layout.shop_on_host
        self.mount("https://", HostHeaderAdapter())
        self.trust_env, self.verify = False, str(get_root_certificate_path(shop.layout))

    def visit(self, method: str, path: str, **form: str) -> requests.Response:
        url = f"{self.computer}{path}"
        return self.request(method, url, data=form or None, timeout=30, allow_redirects=False)

    def log_in(self, shop: DatabaseShop, name: str = "", password: str = "") -> None:
        """Log in, by default as the administrator, with a nonce for the REST API."""
        self.visit("GET", "/wp-login.php")
        settings = read_platform(shop.layout.platform).shop
        name = name or (settings.administrator.name if settings else "")
        password = password or shop.layout.administrator_password.read_text().strip()
        assert self.visit("POST", "/wp-login.php", log=name, pwd=password, testcookie="1").status_code == 302
        self.headers["X-WP-Nonce"] = self.visit("GET", "/wp-admin/admin-ajax.php?action=rest-nonce").text


def upload(editor: Browser, name: str, content: bytes, kind: str = "image/png") -> requests.Response:
    """Upload a file to the WordPress media library."""
    headers = {"Content-Type": kind, "Content-Disposition": f'attachment; filename="{name}"'}
    url = f"{editor.computer}/wp-json/wp/v2/media"
    return editor.post(url, data=content, headers=headers, timeout=PAGE_S)


def picture(width: int = 2200, height: int = 1500) -> bytes:
    """Return a PNG that is large enough for all sizes that WordPress makes."""

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    rows = b"".join(b"\0" + bytes((x + y) % 256 for x in range(width)) for y in range(height))
    head = struct.pack(">IIBBBBB", width, height, 8, 0, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", head) + chunk(b"IDAT", zlib.compress(rows)) + chunk(b"IEND", b"")


def paths_of(media: dict[str, Any]) -> dict[str, str]:
    """Return the path of each image size of a REST API media object."""
    return {size: urlsplit(told["source_url"]).path for size, told in media["media_details"]["sizes"].items()}


@contextmanager
def uploading(shop: DatabaseShop, pause_s: float = 0.0) -> Iterator[list[dict[str, Any]]]:
    """Upload images in three sessions during the block, and yield them. All sizes must be served afterwards."""
    done, kept, content = threading.Event(), list[dict[str, Any]](), picture(600, 400)
    browsers = [Browser(shop) for _ in range(3)]
    # Log in sequentially: WordPress loses one of two simultaneous sessions of an account.
    for browser in browsers:
        browser.log_in(shop)

    def upload_more(person: int, browser: Browser) -> None:
        while not done.wait(pause_s):
            # WordPress tries each earlier number of a name, with an S3 request: after 500 uploads, each took 15 s.
            answer = upload(browser, f"hat-of-{person}-{time.time_ns()}.png", content)
            assert answer.status_code == 201, f"after {len(kept)} images: {answer.status_code} {answer.text[:300]}"
            kept.append(answer.json())

    with ThreadPoolExecutor(3) as people:
        uploads = [people.submit(upload_more, *one) for one in enumerate(browsers)]
        try:
            yield kept
        finally:
            done.set()
        for one in uploads:
            one.result()
    for path in [path for media in kept for path in paths_of(media).values()]:
        shown = Browser(shop).visit("GET", path)
        assert (shown.status_code, shown.content[:4]) == (200, b"RIFF" if path.endswith(".webp") else content[:4]), path


def install_shop(shop: DatabaseShop, *options: str) -> None:
    """Install the shop that `lab site` describes with these options."""
    shutil.rmtree(shop.layout.site, ignore_errors=True)
    written = run_lab("site", "--dir", shop.layout.directory, *options)
    assert written.returncode == 0, written.stderr
    run = shop.run("wordpress-update", "--yes")
    assert f"log in at {shop.layout.shop}/wp-admin/ as owner" in " ".join(run.said.split())


def run_php(shop: DatabaseShop, code: str) -> str:
    """Run PHP in the live release, as its first account. Return what it prints."""
    script = shop.folder / "script.php"
    first = "get_users(['orderby' => 'ID', 'number' => 1])[0]->ID"  # with Galera's auto_increment_offset, 1, 2 or 3
    script.write_text(f"{resources.find_resource('web', 'load.php').read_text()} wp_set_current_user({first}); {code}")
    return shop.ssh(shop.tier("web")[0], "sudo thems-sandbox shop php", given=script)


def edit(shop: DatabaseShop, version: str, more: str = "") -> Path:
    """Edit the shop's own plugin in the site directory; return its main file."""
    path = shop.layout.site / "plugins" / "thems-shop" / "thems-shop.php"
    lines = path.read_text().splitlines()
    lines = [f"{VERSION}{version}" if line.startswith(VERSION) else line for line in lines if "// test" not in line]
    path.write_text("\n".join([*lines, f"{more} // test" if more else ""]).rstrip("\n") + "\n")
    return path


def releases(shop: DatabaseShop) -> set[str]:
    """Return the active releases of the serving web servers, ignoring temporary VMs."""
    serving = [vm for vm in shop.tier("web") if "phase-serving" in vm.tags]
    shown = [json.loads(shop.ssh(vm, "sudo", "thems-release", "show")) for vm in serving]
    return {show["current"] for show in shown}


@contextmanager
def shopping(shop: DatabaseShop, changes_key: bool = False, visitors: int = 3, shoppers: int = 2) -> Iterator[None]:
    """Generate traffic and orders during the block. No request may fail and no order may be lost.

    With `changes_key`, the Store API may refuse a few nonces of the old shop key.
    """
    stop = shop.folder / "stop"
    stop.unlink(missing_ok=True)
    command = lab_command(
        "traffic", "--dir", shop.layout.directory, "--count", str(visitors), "--slow-count", "0",
        "--shoppers", str(shoppers), "--pause", "2", "--stop-file", stop,
    )  # fmt: skip
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as crowd:
        try:
            yield
        finally:
            stop.touch()
            said, _ = crowd.communicate(timeout=90)
            print(said)
        failures = re.findall(r"^(\d+) times: (.*)", said, re.MULTILINE)
        if changes_key and failures:
            assert all(re.fullmatch(OLD_NONCE, what) and int(count) <= 4 for count, what in failures), said
            assert re.search(r" 0 failed\.$.*^(\d+) orders acknowledged, \1 of", said, re.MULTILINE | re.DOTALL), said
        else:
            assert crowd.returncode == 0, said
        assert "orders acknowledged" in said


def expect_no_visitor_gets(shop: DatabaseShop, mistake: str, said: str) -> None:
    """Assert that an update with this faulty plugin code fails with `said` and is not deployed."""
    before = releases(shop)
    edit(shop, "1.2.0", mistake)
    with shopping(shop):
        run = shop.run("wordpress-update", "--yes", exit_code=6)
    assert said in run.said
    assert releases(shop) == before


def told_of(shop: DatabaseShop, vm: Vm) -> dict[str, object]:
    """Return a web server's health check, including its database state."""
    told: dict[str, object] = json.loads(shop.ssh(vm, "curl -s http://127.0.0.1/healthz?database"))
    return told
