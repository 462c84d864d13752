"""What is installed, and whether it was modified."""

import tarfile
from argparse import Namespace
from pathlib import Path

from thems_vm.web.release.layout import CURRENT, RELEASES, get_archive, get_folder, is_installed, is_missing_secrets
from thems_vm.web.release.opcache import check_opcache
from thems_vm.web.results import Changes, Releases


def show(_arguments: Namespace) -> Releases:
    """Return the live release, and all usable ones."""
    kept = sorted(path.name for path in RELEASES.iterdir() if is_installed(path) and not is_missing_secrets(path))
    return Releases(CURRENT.resolve().name, kept, check_opcache())


def find_changes(_arguments: Namespace) -> Changes:
    """Return the files of the live release that differ from its archive: modified, missing or added."""
    name = CURRENT.resolve().name
    folder, found, expected = get_folder(name), [], set()
    markers = [path for path in (folder / ".writable").rglob("*") if path.is_file()]  # see thems-mounts
    writable = [folder / "wp-content" / path.relative_to(folder / ".writable") for path in markers]
    with tarfile.open(get_archive(name)) as files:
        for entry in files:
            path = folder / entry.name
            if any(map(path.is_relative_to, writable)):
                continue
            expected.add(path)
            packed = files.extractfile(entry)
            if packed is None or not path.is_file() or path.read_bytes() != packed.read():
                found.append(entry.name)
    more = list_files(folder, {*expected, *markers, *writable, folder / "wp-content" / "uploads"})
    return Changes(sorted([*found, *(str(path.relative_to(folder)) for path in more)]))


def list_files(folder: Path, skipped: set[Path]) -> list[Path]:
    """Return the files below a directory. Skipped paths are not even looked at: they may be mount points."""
    paths = [path for path in folder.iterdir() if path not in skipped]
    is_folder = {path: path.is_dir() and not path.is_symlink() for path in paths}
    return [one for path in paths for one in (list_files(path, skipped) if is_folder[path] else [path])]
