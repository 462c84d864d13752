"""Running apt and dpkg, and the cache of package files."""

import hashlib
import os
import re
import subprocess
from pathlib import Path
from typing import Any

from thems_vm.common.errors import CommandFailed
from thems_vm.common.process import execute

ROOT = Path(os.environ.get("DPKG_ROOT", "/"))  # as for dpkg itself
FILES = ROOT / "var/cache/thems-packages"  # the packages of the last upgrade, and those that they replaced
FETCH = "/usr/lib/apt/apt-helper"
ERROR_LINES = 5  # lines of output to show for a failed command

# No prompts. Locally modified configuration files are kept, with the packaged version beside them.
QUIET = {"DEBIAN_FRONTEND": "noninteractive", "UCF_FORCE_CONFFOLD": "1", "NEEDRESTART_SUSPEND": "1"}

Json = dict[str, Any]  # the content of a state file
Entries = dict[str, dict[str, Any]]  # packages by name: version, file, uri, checksum


def query_installed() -> tuple[Entries, list[str]]:
    """Return ({name: {"version", "file"}} of the installed packages, names of the half-installed ones)."""
    fields = "${db:Status-Status}|${binary:Package}|${Version}|${Package}|${Architecture}\n"
    found, broken = {}, []
    for line in run_apt("dpkg-query", "--show", f"--showformat={fields}").splitlines():
        status, name, version, package, architecture = line.split("|")
        if status == "installed":
            file = f"{package}_{version.replace(':', '%3a')}_{architecture}.deb"  # apt's name for it
            found[name] = {"version": version, "file": file}
        elif status not in ("config-files", "not-installed"):
            broken.append(name)
    return found, broken


def strip_arch(name: str) -> str:
    """Convert a dpkg package name to apt's form, without the architecture."""
    return name.partition(":")[0]


def read_codename() -> str:
    text = (ROOT / "etc/os-release").read_text()
    found: dict[str, str] = dict(re.findall(r'^(\w+)="?([^"\n]*)', text, re.MULTILINE))
    return found.get("VERSION_CODENAME", "")


def fetch(entries: Entries) -> list[str]:
    """Download the missing package files; return "NAME VERSION (reason)" for each failed download."""
    FILES.mkdir(parents=True, exist_ok=True)
    absent = {name: entry for name, entry in entries.items() if not is_cached(entry)}
    arguments = []
    for entry in absent.values():
        (FILES / entry["file"]).unlink(missing_ok=True)  # it may be incomplete, from a run that was killed
        if "uri" in entry:
            arguments += [entry["uri"], str(FILES / entry["file"]), entry["checksum"]]
    output = run_apt(FETCH, "download-file", *arguments, check=False) if arguments else ""
    reasons = dict(re.findall(r"^Err:\d+ (\S+).*\n +(.+)", output, re.MULTILINE))
    return [
        f"{name} {entry['version']} ({reasons.get(entry.get('uri'), 'not in any known repository')})"
        for name, entry in absent.items()
        if not is_cached(entry)
    ]


def is_cached(entry: dict[str, Any]) -> bool:
    """Return whether a package file is in the cache and has the listed checksum."""
    kind, _, checksum = str(entry.get("checksum", "")).partition(":")
    try:
        with (FILES / entry["file"]).open("rb") as file:
            return hashlib.file_digest(file, kind.lower()).hexdigest() == checksum
    except (OSError, ValueError):
        return False


def prune_cache(*kept: Entries) -> None:
    """Remove all cached package files except those in `kept`."""
    names = {entry["file"] for entries in kept for entry in entries.values()}
    for path in FILES.iterdir():
        if path.name not in names:
            path.unlink()


def find_error_lines(lines: list[str]) -> list[str]:
    """Return the output lines that explain a failure: those around dpkg's first error, or else the last ones."""
    first = next((number for number, line in enumerate(lines) if line.startswith("dpkg: error processing")), None)
    return lines[-ERROR_LINES:] if first is None else lines[max(0, first - 1) : first + 2]


def run_apt(*command: str, check: bool = True, errors: int = subprocess.PIPE) -> str:
    """Run apt or dpkg without a terminal, and return its stdout. Raise CommandFailed with its error lines."""
    environment = {**os.environ, **QUIET, "LC_ALL": "C.UTF-8"}
    process = execute(*command, timeout_s=None, stderr=errors, env=environment, start_new_session=True)
    if check and process.returncode:
        lines = [line.strip() for line in f"{process.stdout}\n{process.stderr}".splitlines() if line.strip()]
        raise CommandFailed(f"{command[0]} exited with {process.returncode}: {' / '.join(find_error_lines(lines))}")
    return process.stdout
