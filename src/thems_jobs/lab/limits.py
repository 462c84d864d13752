"""A kernel limit of the host that many systemds at once exceed: the first lab raises it, the last restores it."""

import fcntl
import json
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from thems_jobs.lab.layout import LabLayout

# A machine's systemd, journald, logind, udev and services take some ten inotify instances; the kernel's default
# is 128 for all of root's processes together, and without any, systemd does not boot.
INOTIFY_INSTANCES = 1024
INOTIFY = Path("/proc/sys/fs/inotify/max_user_instances")
# A temporary directory that all labs share. It is empty after a reboot, when the limit is reset as well.
RECORD = Path("/dev/shm/thems-lab-limits.json")  # noqa: S108 - see _read and _write


@dataclass(frozen=True)
class _Raised:
    """The limit that the first lab found, and the folders of the labs that need a higher one."""

    found: int
    labs: list[str]


def raise_limits(
    layout: LabLayout, report: Callable[[str], None], limit: Path = INOTIFY, record: Path = RECORD
) -> None:
    """If the host's limit is too low for sixteen machines, raise it and say so. Record that this lab needs it."""
    with _lock_limit(limit):
        allowed, known = int(limit.read_text()), _read(record)
        if allowed >= INOTIFY_INSTANCES and known is None:
            return  # set by somebody else, or by an earlier version, which did not record the old limit
        found = known.found if known and allowed >= INOTIFY_INSTANCES else allowed
        _write(record, _Raised(found, sorted({*(known.labs if known else ()), str(layout.directory)})))
        if allowed < INOTIFY_INSTANCES:
            limit.write_text(str(INOTIFY_INSTANCES))
            report(
                f"fs.inotify.max_user_instances raised from {allowed} to {INOTIFY_INSTANCES}, until the last lab goes"
            )


def restore_limits(layout: LabLayout, limit: Path = INOTIFY, record: Path = RECORD) -> None:
    """Given a lab that is gone, restore the limit unless another lab needs it or somebody has changed it since."""
    with _lock_limit(limit):
        known = _read(record)
        if known is None:
            return
        others = [lab for lab in known.labs if lab != str(layout.directory) and LabLayout(Path(lab)).lock.exists()]
        if others:
            _write(record, _Raised(known.found, others))
            return
        if int(limit.read_text()) == INOTIFY_INSTANCES:
            limit.write_text(str(known.found))
        record.unlink()


@contextmanager
def _lock_limit(limit: Path) -> Iterator[None]:
    """Let one lab at a time change the limit. The lock is on the limit's own file, so no lock file is left behind."""
    with limit.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _read(record: Path) -> _Raised | None:
    """Return the record, unless it is missing or another user has put it there."""
    if not record.exists() or record.lstat().st_uid != os.geteuid():
        return None
    return _Raised(**json.loads(record.read_text()))


def _write(record: Path, raised: _Raised) -> None:
    with tempfile.NamedTemporaryFile("w", dir=record.parent, delete=False) as written:
        json.dump(asdict(raised), written)
    Path(written.name).rename(record)
