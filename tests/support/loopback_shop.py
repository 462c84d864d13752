"""A complete shop on loopback: the roles' HAProxy, nginx, Apache and PHP, with WordPress and its own database.

By default it uses Debian's WordPress and the lab's small shop plugin. WOOCOMMERCE=FOLDER, a folder that contains
`wordpress`, `woocommerce` and `storefront`, selects the released WooCommerce.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import requests

from tests.support.balancer_lab import ROLES, BalancerLab, role_defaults, run_purger, start_page_cache
from tests.support.bundled_files import write_bundled_files
from tests.support.mariadb_install import INSTALL_OPTIONS
from tests.support.ports import free_port
from tests.support.waiting import eventually
from tests.support.web_lab import WebLab
from tests.support.woocommerce import WOOCOMMERCE
from thems_jobs import resources

RUNNER = ROLES / "web" / "files" / "wordpress.php"
ADMINISTRATOR = {"name": "admin", "email": "admin@shop.example", "password": "a-long-one"}
LIMITS = {"password": 10, "login": 20, "xmlrpc": 20, "checkout": 20, "cart": 60, "search": 60, "page": 3000}
READY = (
    "create database shop; create user shop@'127.0.0.1' identified by 'secret'; grant all on shop.* to shop@'127.0.0.1'"
)


@dataclass
class LoopbackShop:
    """A running shop. Each page must be the same with and without the page cache."""

    home: Path
    port: int = field(default_factory=free_port)  # of the load balancer
    database_port: int = field(default_factory=free_port)
    more: dict[str, Any] = field(default_factory=dict)  # settings for WordPress
    balancer: BalancerLab = field(init=False)
    web: WebLab = field(init=False)
    purger: "subprocess.Popen[bytes]" = field(init=False)

    @property
    def address(self) -> str:
        return f"http://shop.localhost:{self.port}"

    @property
    def release(self) -> Path:
        return self.home / "release"

    def ask(self, path: str, method: str = "GET", visitor: str = "127.0.0.1", **more: Any) -> requests.Response:
        """Send a request from this client IP. Do not follow redirects."""
        headers = {"Host": f"shop.localhost:{self.port}", "X-Forwarded-For": visitor, **more.pop("headers", {})}
        url = f"http://127.0.0.1:{self.port}{path}"
        return requests.request(method, url, headers=headers, timeout=60, allow_redirects=False, **more)

    def php(self, code: str) -> str:
        """Run code within WordPress, as its administrator; return what it prints."""
        host = {
            "HTTP_HOST": f"shop.localhost:{self.port}",
            "REQUEST_URI": "/",
            "REQUEST_METHOD": "GET",
            "REMOTE_ADDR": "::1",
        }
        begin = f"<?php $_SERVER += json_decode('{json.dumps(host)}', true); require '{self.release}/wp-load.php';"
        begin += "require_once ABSPATH . 'wp-admin/includes/admin.php'; wp_set_current_user(1);"
        done = subprocess.run(
            ["php"], input=begin + code, capture_output=True, text=True, env=self._environment, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def run(self, command: str, *more: str) -> dict[str, Any]:
        """Run one database migration step of a release."""
        given = json.dumps({"title": "Shop", "language": "", "administrator": ADMINISTRATOR})
        done = subprocess.run(
            ["php", RUNNER, self.release, command, *more], input=given, capture_output=True, text=True, check=False,
            env=self._environment,
        )  # fmt: skip
        sys.stderr.write(done.stderr)
        told: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
        return told

    @property
    def _environment(self) -> dict[str, str]:
        return {**os.environ, "THEMS_SITE": str(self.home / "settings.json")}

    def configure(self, **more: Any) -> None:
        """Write WordPress' settings, as the role does."""
        self.more |= more
        database = {"address": f"127.0.0.1:{self.database_port}", "name": "shop", "user": "shop", "password": "secret"}
        site = {"address": self.address, "key": "k" * 64, "database": database, "mail_relay": "", **self.more}
        site = {"page_cache": True, "page_cache_ttl_s": 3600} | site
        (self.home / "settings.json").write_text(json.dumps(site))

    @contextmanager
    def pause_purger(self) -> Iterator[None]:
        """Stop the page cache from polling the shop for purges."""
        self.purger.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self.purger.send_signal(signal.SIGCONT)

    def make_release(self, theme: str = "") -> None:
        """Assemble WordPress, the plugins and the files common to all releases in one folder."""
        wordpress = Path(WOOCOMMERCE, "wordpress") if WOOCOMMERCE else _debians()
        shutil.copytree(wordpress, self.release, ignore=shutil.ignore_patterns("plugins", "wp-config.php"))
        plugins = self.release / "wp-content" / "plugins"
        if WOOCOMMERCE:
            shutil.copytree(Path(WOOCOMMERCE, "woocommerce"), plugins / "woocommerce")
            shutil.copytree(Path(WOOCOMMERCE, "storefront"), self.release / "wp-content" / "themes" / "storefront")
        else:
            shutil.copytree(resources.find_resource("wordpress", "plugins", "thems-shop"), plugins / "thems-shop")
        write_bundled_files(self.release)
        self.wear(theme or ("storefront" if WOOCOMMERCE else "twentytwentythree"))

    def wear(self, theme: str, **more: Any) -> None:
        """Write the manifest with another theme, and further keys."""
        plugins = ["woocommerce/woocommerce.php" if WOOCOMMERCE else "thems-shop/thems-shop.php"]
        told = {"plugins": plugins, "stylesheet": theme, "template": theme, "pages": ["/"], **more}
        (self.release / ".release.json").write_text(json.dumps(told))


def _debians() -> Path:
    """Return the folder with Debian's WordPress, which is cached."""
    folder = Path(os.environ.get("THEMS_LAB_CACHE", ".cache/lab")).resolve() / "wordpress-of-this-debian"
    subprocess.run(["sh", resources.find_resource("wordpress", "from-debian.sh"), folder], check=True)
    return folder


@contextmanager
def loopback_shop(home: Path, database: dict[str, str] | None = None, **balancer: Any) -> Iterator[LoopbackShop]:
    """Run a shop. `database` has the settings of a running one; None starts one. `balancer` holds role variables."""
    shop = LoopbackShop(home)
    with ExitStack() as running:
        if database is None:
            running.enter_context(run_database(home / "database", shop.database_port))
        shop.configure(**({"database": database} if database else {}))
        shop.make_release()
        assert "error" not in (told := shop.run("schema") | shop.run("plugins")), told
        web = shop.web = WebLab(home, shop.release, web_trusted_proxies=["127.0.0.1"])
        running.callback(web.stop)
        web.start()
        _front(running, shop, web, balancer)
        yield shop


def _front(running: ExitStack, shop: LoopbackShop, web: WebLab, more: dict[str, Any]) -> None:
    """Run the load balancer with its page cache. It trusts X-Forwarded-For from 127.0.0.1."""
    (folder := shop.home / "front").mkdir()
    names = ("cache", "peers", "web", "cache_for_peers", "for_peers", "downloads", "downloads_web", "downloads_store")
    ports = {f"balancer_{name}_port": free_port() for name in names}
    given = {
        **ports, "balancer_peers": ["127.0.0.1"], "balancer_cache_host": f"shop.localhost:{shop.port}",
        "balancer_cache_ttl_s": 60, "balancer_downloads": True,
        "balancer_cache_folder": str(folder / "pages"), "balancer_cache_run": str(folder),
        "balancer_rate_limits": LIMITS,
        "balancer_trusted_proxies": ["127.0.0.1"], "balancer_server_maxconn": 8, **more,
    }  # fmt: skip
    limit = more.get("balancer_server_maxconn")
    options = f"{role_defaults('balancer')['balancer_check']} maxconn {limit}" if limit else None
    balancer = shop.balancer = BalancerLab(folder, options, **given)
    config = balancer.config.read_text()
    balancer.config.write_text(re.sub(rf":{balancer.port}\b", f":{shop.port}", config))
    process = start_page_cache(folder, given)
    running.callback(process.wait, 10)
    running.callback(process.terminate)
    running.callback(balancer.stop)
    shop.purger = running.enter_context(run_purger(folder / "pages", ports["balancer_web_port"]))
    balancer.start()
    balancer.put_up({"shop-web-1": (web.url.removeprefix("http://"), 100)})
    eventually(lambda: shop.ask("/").status_code == 200, "the shop does not respond", within_s=30)


@contextmanager
def run_database(folder: Path, port: int) -> Iterator[None]:
    where = [f"--datadir={folder}", f"--tmpdir={folder}", *(["--user=root"] if os.geteuid() == 0 else [])]
    subprocess.run(
        ["mariadb-install-db", "--no-defaults", *INSTALL_OPTIONS, *where],
        check=True,
        stdout=subprocess.DEVNULL,
    )
    process = subprocess.Popen(
        ["mariadbd", "--no-defaults", *where, f"--socket={folder}/socket", f"--port={port}",
         f"--pid-file={folder}/pid", "--bind-address=127.0.0.1", "--innodb-flush-log-at-trx-commit=0"],
        stderr=subprocess.DEVNULL,
    )  # fmt: skip
    client = ["mariadb", "--no-defaults", "--user=root", f"--socket={folder}/socket", "--execute", READY]
    try:
        eventually(lambda: subprocess.run(client, capture_output=True, check=False).returncode == 0, "no database", 30)
        yield
    finally:
        process.terminate()
        process.wait(30)
