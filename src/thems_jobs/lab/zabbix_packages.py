"""Gets Zabbix, or other packages, from Debian for a lab, whose machines reach the lab's own archive alone."""

import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from thems_jobs.lab.errors import LabError
from thems_jobs.lab.template import SUITES, list_debian_sources

WANTED = ("zabbix-server-mysql", "zabbix-frontend-php", "zabbix-agent2")
# As the Ansible role `agent` says it on machines: all else stays as the release has it.
PREFERENCES = "Package: zabbix-*\nPin: release a=*-backports\nPin-Priority: 500\n"


def fetch(root: Path, folder: Path, wanted: Sequence[str] = WANTED) -> list[Path]:
    """Given the root filesystem of a lab's machines, download what they lack into a folder, once; return the files.

    Raise LabError if that fails.
    """
    done = folder / "complete"
    if not done.is_file():
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as scratch:
            _download(root, folder, Path(scratch), wanted)
        done.touch()
    return sorted(folder.glob("*.deb"))


def _download(root: Path, folder: Path, scratch: Path, wanted: Sequence[str]) -> None:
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
    for command in ([*apt, "update"], [*apt, "--download-only", "install", *wanted]):
        said = subprocess.run(command, capture_output=True, text=True, check=False)
        if said.returncode:
            why = (said.stderr or said.stdout).strip()[-300:]
            raise LabError(f"{wanted[0]} cannot be had from Debian: {why}")
