"""Downloading Debian packages, Zabbix by default, for lab VMs, which can reach only the lab's APT repository."""

import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from thems_jobs.lab.apt_repository import publish_backports
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.template import SUITES, list_debian_sources

PACKAGES = ("zabbix-server-mysql", "zabbix-frontend-php", "zabbix-agent2", "locales")
# The same pinning as in the Ansible role zabbix_agent: only Zabbix comes from backports.
PREFERENCES = "Package: zabbix-*\nPin: release a=*-backports\nPin-Priority: 500\n"


def publish(layout: LabLayout, cache: Path, label: str = "zabbix", packages: Sequence[str] = PACKAGES) -> None:
    """Offer Debian packages in the lab's APT repository. `label` names their directory in `cache`."""
    root = Path((layout.images / "debian" / "lower").read_text().splitlines()[-1])  # the VMs' root filesystem
    publish_backports(layout.apt_repository, fetch(root, cache / f"{label}-{root.name}", packages))


def fetch(root: Path, folder: Path, packages: Sequence[str] = PACKAGES) -> list[Path]:
    """Download the packages and the dependencies that `root` lacks into `folder`, once, and return the .deb files.

    `root` is the root filesystem of the lab's VMs. Raise LabError on failure.
    """
    done = folder / "complete"
    if not done.is_file() or done.read_text() != " ".join(packages):
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as scratch:
            _download(root, folder, Path(scratch), packages)
        done.write_text(" ".join(packages))
    return sorted(folder.glob("*.deb"))


def _download(root: Path, folder: Path, scratch: Path, packages: Sequence[str]) -> None:
    suite = SUITES["debian"]
    sources = list_debian_sources(suite)
    sources += [line.replace(f" {suite} ", f" {suite}-backports ") for line in sources if f" {suite} " in line]
    (scratch / "sources.list").write_text("".join(f"{line}\n" for line in sources))
    (scratch / "preferences").write_text(PREFERENCES)
    (folder / "partial").mkdir(exist_ok=True)
    settings = {
        "Dir::State": scratch, "Dir::State::status": root / "var/lib/dpkg/status", "Dir::Cache": scratch,
        "Dir::Cache::archives": folder, "Dir::Etc::SourceList": scratch / "sources.list",
        "Dir::Etc::SourceParts": "/dev/null", "Dir::Etc::Preferences": scratch / "preferences",
        "Dir::Etc::PreferencesParts": "/dev/null", "APT::Sandbox::User": "root", "Debug::NoLocking": "1",
        "APT::Install-Recommends": "0",
    }  # fmt: skip
    apt = ["apt-get", "-q", "--yes", *(word for key, value in settings.items() for word in ("-o", f"{key}={value}"))]
    for command in ([*apt, "update"], [*apt, "--download-only", "install", *packages]):
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode:
            reason = (result.stderr or result.stdout).strip()[-300:]
            raise LabError(f"cannot download {packages[0]} from Debian: {reason}")
