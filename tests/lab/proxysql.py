"""Runs the lab with a real ProxySQL in place of HAProxy, for `make test-proxysql`."""

import os
import secrets
import shutil
from pathlib import Path

from tests.lab.real_lab import CACHE
from thems_jobs.lab import zabbix_packages
from thems_jobs.lab.apt_repository import publish_backports
from thems_jobs.lab.first_day import change_platform
from thems_jobs.lab.layout import LabLayout

PACKAGE = os.environ.get("THEMS_TEST_PROXYSQL", "")  # the path of the makers' .deb file for Debian 13
PASSWORD_FILE = "proxysql-password"


def publish_proxysql(layout: LabLayout) -> None:
    """Offer PACKAGE, and what the role installs with it, in the lab's APT repository."""
    root = Path((layout.images / "debian" / "lower").read_text().splitlines()[-1])
    others = zabbix_packages.fetch(root, CACHE / f"pymysql-{root.name}", ["python3-pymysql", "python3-apt"])
    publish_backports(layout.apt_repository, [Path(shutil.copy(PACKAGE, layout.apt_repository / "pool")), *others])


def select_proxysql(layout: LabLayout) -> None:
    """Set `proxy: proxysql` in the lab's platform file, with a new admin password."""
    password = layout.secrets / PASSWORD_FILE
    password.touch(mode=0o600)
    password.write_text(f"{secrets.token_urlsafe(24)}\n")
    file = str(password.relative_to(layout.directory))
    change_platform(layout, {"database.cluster.proxy": "proxysql", "database.cluster.proxysql_password_file": file})
