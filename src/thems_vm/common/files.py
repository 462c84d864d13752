"""State files that survive a power failure."""

import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Any


def read_json(path: Path) -> dict[str, Any]:
    """Return a file's JSON object; {} if the file is missing, or empty as after a power failure."""
    with suppress(FileNotFoundError):
        return dict(json.loads(path.read_text() or "{}"))
    return {}


def write_durably(path: Path, text: str, mode: int = 0o644, group: int = -1) -> None:
    """Replace a file atomically. An existing one keeps its owner, group and mode; a new one gets these."""
    new, owner = path.with_name(f"{path.name}.tmp"), -1
    with suppress(FileNotFoundError):
        old = path.stat()
        mode, owner, group = old.st_mode & 0o777, old.st_uid, old.st_gid
    with open(new, "w", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        if os.geteuid() == 0:
            os.fchown(file.fileno(), owner, group)
        os.fchmod(file.fileno(), mode)
        file.write(text)
    move_durably(new, path)


def move_durably(source: Path, target: Path) -> None:
    """Rename a file so that after a power failure it is whole under its new name."""
    sync_path(source)
    source.rename(target)
    sync_path(target.parent)


def sync_path(path: Path) -> None:
    """Flush a file, or the entries of a directory, to the disk."""
    opened = os.open(path, os.O_RDONLY)
    try:
        os.fsync(opened)
    finally:
        os.close(opened)
