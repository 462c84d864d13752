"""A local copy of the `web` role's directory layout, with thems-release and the blue-green PHP-FPM instances."""

import json
import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

from tests.support.vm_programs import find_program
from thems_jobs import resources
from thems_jobs.clients.releases import Archives
from thems_vm.web.release.opcache import request_php

ROLE = resources.find_resource("ansible", "roles", "web")
PROGRAM = find_program("thems-release")
FPM = next(iter(sorted(Path("/usr/sbin").glob("php-fpm*"))), Path("php-fpm"))
PAGE = b"<?php echo 'a shop';"
# On a VM, the probes of thems-heal keep the live pool in use. Without them, PHP-FPM 8.2 sometimes leaves a request
# waiting.
KEEP_WORKERS = "pm.process_idle_timeout = 1d"
# The configuration of one PHP-FPM instance.
POOL = """
[global]
pid = {home}/shop-${{THEMS_PHP}}.pid
error_log = {home}/fpm.log
[shop]
{user}
listen = {home}/shop-${{THEMS_PHP}}.sock
pm = ondemand
{keep_workers}
pm.max_children = 2
env[THEMS_SITE] = {home}/settings.json
{paths}
"""
# As much of systemd as thems-release needs: restart [--no-block] shop-php@NUMBER
SYSTEMCTL = """#!/bin/sh
for unit; do :; done
export THEMS_PHP=${{unit#*@}}
if old=$(cat "{home}/shop-$THEMS_PHP.pid"); then kill "$old"; while [ -e "/proc/$old/exe" ]; do sleep 0.02; done; fi
exec {fpm} --allow-to-run-as-root --daemonize --fpm-config {home}/fpm.conf {settings} >/dev/null
"""
# The settings in the role's php.ini that affect OPcache.
SETTINGS = re.findall(
    r"^(opcache\.\w+|realpath_cache_size|memory_limit) = (.*)$", (ROLE / "templates" / "php.ini.j2").read_text(), re.M
)


PATHS = re.findall(r"^php_admin_value\[realpath.*$", (ROLE / "templates" / "pool.conf.j2").read_text(), re.M)


def guard_in(folder: Path) -> Path:
    """Build the PHP extension that prevents running uploaded files, as the role does, and return its path."""
    subprocess.run(["sh", ROLE / "files" / "installed-only.sh", folder], check=True, stdout=subprocess.DEVNULL)
    return folder / "installed_only.so"


class WebMachine:
    """The `web` role's directory layout, and release archives to deploy there."""

    def __init__(self, home: Path, knows_paths: bool = True) -> None:
        self.shop, self.archives = home / "shop", Archives(home / "archives", None)
        placeholder = self.shop / "releases" / "placeholder"
        placeholder.mkdir(parents=True)
        (self.shop / "health").mkdir()
        (self.shop / "health" / "memory.php").write_bytes((ROLE / "files" / "memory.php").read_bytes())
        for number, link in enumerate(("current", "next"), 1):
            (self.shop / link).symlink_to("releases/placeholder")
            (self.shop / f"{link}.sock").symlink_to(home / f"shop-{number}.sock")
        self.home, user = home, "user = root" if os.geteuid() == 0 else ""
        settings = " ".join(f"-d {name}={value}" for name, value in SETTINGS)
        (home / "fpm.conf").write_text(
            POOL.format(keep_workers=KEEP_WORKERS, home=home, user=user, paths="\n".join(PATHS if knows_paths else []))
        )
        (home / "systemctl").write_text(SYSTEMCTL.format(home=home, fpm=FPM, settings=settings))
        (home / "systemctl").chmod(0o755)
        for number in "12":
            subprocess.run([home / "systemctl", "restart", f"shop-php@{number}"], check=True, stderr=subprocess.DEVNULL)

    def stop(self) -> None:
        for pid in self.home.glob("*.pid"):
            os.kill(int(pid.read_text()), signal.SIGTERM)

    def make(self, **files: bytes) -> str:
        """Build a release from PHP files and return its name."""
        return self.archives.build((f"{name}.php", data) for name, data in files.items())

    def do(self, *arguments: str, given: bytes = b"", code: int = 0, **place: str) -> dict[str, Any]:
        """Run thems-release and assert its exit code."""
        path = f"{self.home}:{os.environ['PATH']}"
        environment = {**os.environ, "THEMS_SHOP": str(self.shop), "PATH": path, **place}
        done = subprocess.run(
            [sys.executable, PROGRAM, *arguments], input=given, env=environment, capture_output=True, check=False
        )
        assert done.returncode == code, (done.stdout, done.stderr)
        told: dict[str, Any] = json.loads(done.stdout)
        return told

    def ask(self, page: str, **more: str) -> bytes:
        """Run a script on the active PHP-FPM instance and return the response body."""
        told = {"SCRIPT_FILENAME": str(self.shop / page), "REQUEST_METHOD": "POST", **more}
        answer: bytes = request_php(self.shop / "current.sock", told, b"[]", 30)
        return answer.partition(b"\r\n\r\n")[2]

    def visit(self, *pages: str) -> None:
        for page in pages:
            self.ask(f"current/{page}")

    def in_memory(self) -> dict[str, set[str]]:
        """Return the files in the active instance's OPcache, by release."""
        told = json.loads(self.ask("health/memory.php", FOLDER=str((self.shop / "current").resolve())))
        return {release: set(files) for release, files in told["files"].items()}

    def front_page(self) -> bytes:
        """Request the front page as a visitor."""
        visitor = {"HTTP_HOST": "shop.example", "REQUEST_URI": "/", "REMOTE_ADDR": "127.0.0.1", "SERVER_PROTOCOL": ""}
        return self.ask("current/index.php", **visitor, REQUEST_METHOD="GET")

    def install(self, release: str, *options: str, code: int = 0) -> dict[str, Any]:
        archive = self.archives.open(release)
        assert archive is not None
        with archive:
            return self.do("install", release, *options, given=archive.read(), code=code)
