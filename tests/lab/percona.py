"""Prepares the lab for `make test-percona`: a root filesystem with Percona XtraDB Cluster 8.4 in place of MariaDB.

It replaces the one in THEMS_LAB_CACHE, which must be a separate cache. Exit code 3: the tests cannot run here.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import requests

from tests.lab.real_lab import CACHE
from thems_jobs.lab.first_day import change_platform
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.template import ENVIRONMENT, SUITES, template_root

IS_SELECTED = bool(os.environ.get("THEMS_TEST_PERCONA"))
RELEASE_PACKAGE = os.environ.get("PERCONA_RELEASE", "")  # the URL of percona-release, from Percona's manual
# Runs in the root filesystem. As in Percona's manual, but no service starts.
INSTALL = """set -eu
printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
apt-get update
apt-get purge --yes 'mariadb-*' galera-4 mysql-common
rm -rf /var/lib/mysql /etc/mysql
apt-get install --yes gnupg2 lsb-release /percona-release.deb
percona-release setup -y pxc-84-lts
apt-get install --yes percona-xtradb-cluster-server percona-xtradb-cluster-client
systemctl disable mysql.service
rm /usr/sbin/policy-rc.d
: > /etc/resolv.conf
"""


def select_percona(layout: LabLayout) -> None:
    """Set `flavour: percona` in the lab's platform file, and give its database nodes more memory."""
    change_platform(layout, {"database.cluster.flavour": "percona", "tiers.db.memory_mib": 1024})


def install_percona(root: Path, release_package: bytes) -> None:
    """Replace MariaDB in a root filesystem. Raise CalledProcessError on failure; it can be repeated."""
    (root / "percona-release.deb").write_bytes(release_package)
    shutil.copyfile("/etc/resolv.conf", root / "etc" / "resolv.conf")
    isolated = ["unshare", "--mount", "--pid", "--fork", "--kill-child", f"--root={root}", "--mount-proc"]
    subprocess.run([*isolated, "sh", "-c", INSTALL], env=os.environ | ENVIRONMENT, check=True)


def main() -> int:
    if not IS_SELECTED:
        sys.exit("This changes the lab's cache. Run it through: make test-percona")
    if not RELEASE_PACKAGE:
        print("NOT RUN: the lab tests with Percona XtraDB Cluster. Set PERCONA_RELEASE to the URL of percona-release.")
        return 3
    try:
        response = requests.get(RELEASE_PACKAGE, timeout=30)
        response.raise_for_status()
    except requests.RequestException as error:
        print(
            f"NOT RUN: the lab tests with Percona XtraDB Cluster. Cannot get {RELEASE_PACKAGE}: {type(error).__name__}"
        )
        return 3
    root = template_root(CACHE, SUITES["debian"], print)
    if not (done := root / "percona-installed").exists():
        install_percona(root, response.content)
        done.touch()
    return 0


if __name__ == "__main__":
    sys.exit(main())
