"""Runs the lab with a real ProxySQL in place of HAProxy, for `make test-proxysql`."""

import os
import secrets
import shutil
from pathlib import Path

from tests.lab.real_lab import CACHE
from thems_jobs.lab import zabbix_packages
from thems_jobs.lab.apt_repository import publish_backports
from thems_jobs.lab.layout import LabLayout

PACKAGE = os.environ.get("THEMS_TEST_PROXYSQL", "")  # the path of the makers' .deb file for Debian 13
PASSWORD_FILE = "proxysql-password"


def publish_proxysql(layout: LabLayout) -> None:
    """Offer PACKAGE, and what the role installs with it, in the lab's APT repository."""
    root = Path((layout.images / "debian" / "lower").read_text().splitlines()[-1])
    others = zabbix_packages.fetch(root, CACHE / f"pymysql-{root.name}", ["python3-pymysql", "python3-apt"])
    # With a package in pool/, the lab does not cache its templates. The next run may test another version.
    publish_backports(layout.apt_repository, [Path(shutil.copy(PACKAGE, layout.apt_repository / "pool")), *others])


def select_proxysql(layout: LabLayout) -> None:
    """Set `proxy: proxysql` in the lab's platform file, with a new admin password."""
    password = layout.directory / PASSWORD_FILE
    password.touch(mode=0o600)
    password.touch(mode=0o600)
    password.write_text(f"{secrets.token_urlsafe(24)}\n")
    keys = f"    proxy: proxysql\n    proxysql_password_file: {password}\n"
    text = layout.platform.read_text().replace("    proxy_tier: proxy\n", f"    proxy_tier: proxy\n{keys}")
    assert keys in text
    layout.platform.write_text(text)
