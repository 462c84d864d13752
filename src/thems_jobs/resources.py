"""Locations of the playbooks, platform files and report templates that ship with this package."""

import os
import re
import subprocess
from fnmatch import translate
from functools import cache
from pathlib import Path

# Names of files and directories that tools leave in a checkout. No shipped file has such a name.
STRAY = (
    "__pycache__", "*.py[co]", ".*_cache",  # Python, mypy, ruff, pytest
    "*~", ".*.sw?", ".#*", "#*#", "*.bak", ".idea", ".vscode",  # editors
    "*.orig", "*.rej", "*.retry", ".ansible",  # git, patch, Ansible
    ".DS_Store", "._*", "Thumbs.db", ".nfs*",  # macOS, Windows, NFS
)  # fmt: skip
_STRAY = re.compile("|".join(map(translate, STRAY)))


def is_stray(relative: Path) -> bool:
    """Return whether a relative path is, or is inside, something that a tool left behind."""
    return any(map(_STRAY.match, relative.parts))


def find_files(directory: Path, pattern: str) -> list[Path]:
    """Return the files that match a glob pattern, sorted and without stray files: the same in every installation."""
    found = directory.glob(pattern)
    return sorted(file for file in found if file.is_file() and not is_stray(file.relative_to(directory)))


def find_shipped_files(root: Path, pattern: str) -> list[Path]:
    """Return what `find_files` does; but if git tracks any file below `root`, return only tracked files."""
    tracked = _list_tracked_files(root)
    return [file for file in find_files(root, pattern) if not tracked or file in tracked]


@cache
def _list_tracked_files(root: Path) -> frozenset[Path]:
    """Return the files below `root` that git tracks; none outside a checkout, in an ignored .venv, or without git."""
    # The checkout may belong to another user. core.fsmonitor is a program that its owner could make git run.
    command = ["git", "-c", "safe.directory=*", "-c", "core.fsmonitor=", "ls-files", "-z"]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}  # set in git hooks
    try:
        listed = subprocess.run(command, cwd=root, env=environment, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return frozenset()
    return frozenset(root / os.fsdecode(name) for name in listed.split(b"\0") if name)


def find_jobs_dir() -> Path:
    """Return the directory of the Jenkins job definitions."""
    return _find_directory("resources/jobs", in_checkout="jobs")


def find_steps_dir() -> Path:
    """Return the directory of the Jenkins steps."""
    return _find_directory("resources/vars", in_checkout="vars")


def find_checkout() -> Path | None:
    """Return the git checkout from which this package runs, or None if it is installed."""
    root = Path(__file__).parents[2]
    return root if (root / ".git").exists() and (root / "uv.lock").exists() else None


def find_runbooks_dir() -> Path:
    """Return the directory of the runbooks."""
    return _find_directory("resources/runbooks", in_checkout="docs/runbooks")


def find_resource(*parts: str) -> Path:
    """Return the location of a path below resources/."""
    return _find_directory("resources", in_checkout="resources").joinpath(*parts)


def _find_directory(in_package: str, in_checkout: str) -> Path:
    """Return a shipped directory in the installed package, or else in the checkout. Raise FileNotFoundError."""
    package = Path(__file__).parent
    for directory in (package / in_package, package.parent.parent / in_checkout):
        if directory.is_dir():
            return directory
    raise FileNotFoundError("the resources of thems-jobs are missing: install the package again")
