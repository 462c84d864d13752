"""A real Apache and PHP-FPM on loopback with the role's own configuration, and a release behind them."""

import os
import re
import signal
import subprocess
from pathlib import Path
from shutil import which
from typing import Any

import requests

from tests.support.balancer_lab import ROLES, render, role_defaults
from tests.support.ports import free_port
from tests.support.release_machine import KEEP_WORKERS, guard_in
from tests.support.waiting import eventually

# The modules that Debian's apache2 enables by default, and those that the role adds.
MODULES = (
    "mpm_event", "authz_core", "authz_host", "access_compat", "dir", "mime", "alias", "env", "filter", "deflate",
    "reqtimeout", "headers", "proxy", "proxy_fcgi", "proxy_http", "remoteip", "setenvif",
)  # fmt: skip
MAIN = """
ServerRoot {home}
PidFile {home}/apache.pid
Mutex file:{home}
TypesConfig /etc/mime.types
Timeout 300
<Directory />
    AllowOverride None
    Require all denied
</Directory>
<FilesMatch "^\\.ht">
    Require all denied
</FilesMatch>
"""


class WebLab:
    """A web server. `release` is the document root; `more` holds variables of the role."""

    def __init__(self, home: Path, release: Path, **more: object) -> None:
        self.home, self.port, self._processes = home, free_port(), list[subprocess.Popen[bytes]]()
        self.url = f"http://127.0.0.1:{self.port}"
        self._shop = home / "srv"
        for folder in ("health", "shared/uploads", "run", "hung"):
            (self._shop / folder).mkdir(parents=True, exist_ok=True)
        for link in ("current", "next", "trial"):
            (self._shop / link).symlink_to(release)
            (self._shop / f"{link}.sock").symlink_to(self._shop / "run" / "shop.sock")
        for name in ("connect.php", "healthz.php", "purge-log.php", "shop-check.php"):
            (self._shop / "health" / name).write_text(self._moved((ROLES / "web" / "files" / name).read_text()))
        self.variables: dict[str, Any] = {
            **role_defaults("web"), "web_port": f"127.0.0.1:{self.port}", "inventory_hostname": "shop-web-1", **more
        }  # fmt: skip
        self._write_apache()
        self._write_php()

    def _moved(self, text: str) -> str:
        """Return the role's text with its paths moved into the test's folder."""
        for path, ours in (("/srv/shop", self._shop), ("/run/php", self._shop / "run")):
            text = text.replace(path, str(ours))
        text = text.replace("/run/thems-hung", str(self._shop / "hung"))
        return text.replace("${APACHE_LOG_DIR}", str(self.home))

    def _write_apache(self) -> None:
        text = "".join(f"LoadModule {name}_module /usr/lib/apache2/modules/mod_{name}.so\n" for name in MODULES)
        if os.geteuid() == 0:
            text += "User www-data\n"
            for folder in (self.home, *self.home.parents):
                if not folder.stat().st_mode & 0o001:  # pytest's folders are private
                    folder.chmod(folder.stat().st_mode | 0o011)
        text += MAIN.format(home=self.home) + render("web", "ports.conf.j2", self.variables)
        text += self._moved(render("web", "shop.conf.j2", self.variables))
        for other in ("8099", "8098"):
            text = re.sub(rf"(127\.0\.0\.1:|\*:|Listen ){other}\b", rf"\g<1>{free_port()}", text)
        (self.home / "apache.conf").write_text(text.replace("<VirtualHost *:127.0.0.1:", "<VirtualHost 127.0.0.1:"))

    def _write_php(self) -> None:
        _, of, pool = self._moved(render("web", "pool.conf.j2", self.variables)).partition("[shop]")
        pool = (of + pool).replace("shop-${THEMS_PHP}.sock", "shop.sock")
        pool = re.sub(r"(?m)^pm\.process_idle_timeout = .*", KEEP_WORKERS, pool)
        pool = f"env[THEMS_SITE] = {self.home}/settings.json\n".join((pool, ""))
        names = ("shop", "health", "purges")
        pool = "".join(pool.replace("[shop]", f"[{name}]").replace("shop.sock", f"{name}.sock") for name in names)
        for setting in ("user", "group", "listen.owner", "listen.group"):
            pool = re.sub(rf"^{re.escape(setting)} = .*\n", "", pool, flags=re.MULTILINE)
        pool = pool.replace(
            "pm = ondemand", f"{'user = root' if os.geteuid() == 0 else ''}\nlisten.mode = 0666\npm = ondemand"
        )
        (self.home / "fpm.conf").write_text(f"[global]\nerror_log = {self.home}/fpm.log\ndaemonize = no\n{pool}")
        # Debian's own settings come first.
        given = Path("/etc/php").glob("*/fpm/conf.d/*.ini")
        (self.home / "php.d").mkdir(exist_ok=True)
        for path in given:
            (self.home / "php.d" / path.name).write_text(path.read_text())
        settings = self._moved(render("web", "php.ini.j2", self.variables))
        settings = settings.replace("= installed_only", f"= {guard_in(self.home)}")
        (self.home / "php.d" / "90-shop.ini").write_text(settings)

    def start(self) -> None:
        fpm = next(found for path in sorted(Path("/usr/sbin").glob("php-fpm*")) if (found := which(path)))
        root = ["-R"] if os.geteuid() == 0 else []
        settings = {**os.environ, "PHP_INI_SCAN_DIR": str(self.home / "php.d")}
        self._processes = [
            subprocess.Popen([fpm, "-y", self.home / "fpm.conf", *root], env=settings),
            subprocess.Popen(["apache2", "-f", self.home / "apache.conf", "-D", "FOREGROUND"]),
        ]  # fmt: skip
        eventually(self._answers, "Apache and PHP do not respond", within_s=90)

    def restart_php(self) -> None:
        """Reload PHP-FPM's configuration."""
        log, ready = self.home / "fpm.log", "ready to handle connections"
        before = log.read_text().count(ready)
        self._processes[0].send_signal(signal.SIGUSR2)
        eventually(lambda: log.read_text().count(ready) > before, "PHP-FPM does not reload", within_s=30)
        eventually(self._answers, "PHP does not respond", within_s=30)

    def _answers(self) -> bool:
        try:
            return requests.get(self.url, timeout=5, allow_redirects=False).status_code < 500
        except requests.ConnectionError:
            return False

    def stop(self) -> None:
        for process in self._processes:
            process.terminate()
            process.wait(10)
