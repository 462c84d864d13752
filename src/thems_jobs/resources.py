"""Locations of the playbooks, platform files and report templates that ship with this package."""

from fnmatch import fnmatchcase
from pathlib import Path

# Names of files and directories that tools leave in a checkout. No shipped file has such a name.
STRAY = (
    "__pycache__", "*.py[co]", ".*_cache",  # Python, mypy, ruff, pytest
    "*~", ".*.sw?", ".#*", "#*#", "*.bak", ".idea", ".vscode",  # editors
    "*.orig", "*.rej", "*.retry", ".ansible",  # git, patch, Ansible
    ".DS_Store", "._*", "Thumbs.db", ".nfs*",  # macOS, Windows, NFS
)  # fmt: skip


def is_stray(relative: Path) -> bool:
    """Return whether a relative path is, or is inside, something that a tool left behind."""
    return any(fnmatchcase(part, pattern) for part in relative.parts for pattern in STRAY)


def find_files(directory: Path, pattern: str) -> list[Path]:
    """Return the files that match a glob pattern, sorted and without stray files: the same in every installation."""
    found = directory.glob(pattern)
    return sorted(file for file in found if file.is_file() and not is_stray(file.relative_to(directory)))


def find_jobs_dir() -> Path:
    """Return the directory of the Jenkins job definitions, in the installed package or the checkout."""
    package = Path(__file__).parent
    packaged = package / "resources" / "jobs"
    return packaged if packaged.is_dir() else package.parent.parent / "jobs"


def find_runbooks_dir() -> Path:
    """Return the directory of the runbooks: in the installed package, or in the checkout."""
    package = Path(__file__).parent
    packaged = package / "resources" / "runbooks"
    return packaged if packaged.is_dir() else package.parent.parent / "docs" / "runbooks"


def find_resource(*parts: str) -> Path:
    """Return the location of a path below resources/, in the installed package or the checkout."""
    package = Path(__file__).parent
    for root in (package / "resources", package.parent.parent / "resources"):
        if root.is_dir():
            return root.joinpath(*parts)
    raise FileNotFoundError("the resources of thems-jobs are missing: install the package again")
