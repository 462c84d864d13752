"""The host's inotify limit, which many systemd instances exceed. The first lab raises it and the last restores it."""

import fcntl
import json
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from pathlib import Path

from thems_jobs.lab.layout import LabLayout

# A VM's systemd, journald, logind, udev and services use about ten inotify instances. The kernel's default is 128
# for all of root's processes together (inotify(7)), and systemd does not boot once they are used up.
INOTIFY_INSTANCES = 1024
INOTIFY = Path("/proc/sys/fs/inotify/max_user_instances")
# Shared by all labs. A reboot clears /dev/shm and also resets the limit.
RECORD = Path("/dev/shm/thems-lab-limits.json")  # noqa: S108 - see _read and _write


@dataclass(frozen=True)
class _Raised:
    """The original limit, and the directories of the labs that need the raised one."""

    found: int
    labs: list[str]


def raise_limits(
    layout: LabLayout, report: Callable[[str], None], limit: Path = INOTIFY, record: Path = RECORD
) -> None:
    """Raise the limit if it is too low for sixteen VMs, report the change, and record that this lab needs it."""
    with _lock_limit(limit):
        allowed, recorded = int(limit.read_text()), _read(record)
        if allowed >= INOTIFY_INSTANCES and recorded is None:
            return  # the host is already configured with a high enough limit
        found = recorded.found if recorded and allowed >= INOTIFY_INSTANCES else allowed
        _write(record, _Raised(found, sorted({*(recorded.labs if recorded else ()), str(layout.directory)})))
        if allowed < INOTIFY_INSTANCES:
            limit.write_text(str(INOTIFY_INSTANCES))
            report(f"fs.inotify.max_user_instances raised from {allowed} to {INOTIFY_INSTANCES}, while any lab runs")


def restore_limits(layout: LabLayout, limit: Path = INOTIFY, record: Path = RECORD) -> None:
    """Restore the limit after a lab has stopped, unless another lab needs it or it was changed in the meantime."""
    with _lock_limit(limit):
        recorded = _read(record)
        if recorded is None:
            return
        others = [lab for lab in recorded.labs if lab != str(layout.directory) and LabLayout(Path(lab)).lock.exists()]
        if others:
            _write(record, _Raised(recorded.found, others))
            return
        if int(limit.read_text()) == INOTIFY_INSTANCES:
            limit.write_text(str(recorded.found))
        record.unlink()


@contextmanager
def _lock_limit(limit: Path) -> Iterator[None]:
    """Serialize changes to the limit. Locking the sysctl file itself leaves no lock file behind."""
    with limit.open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _read(record: Path) -> _Raised | None:
    """Return the record, or None if it is missing or owned by another user."""
    if not record.exists() or record.lstat().st_uid != os.geteuid():
        return None
    return _Raised(**json.loads(record.read_text()))


def _write(record: Path, raised: _Raised) -> None:
    with tempfile.NamedTemporaryFile("w", dir=record.parent, delete=False) as written:
        json.dump(asdict(raised), written)
    Path(written.name).rename(record)
