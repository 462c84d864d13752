"""Locks between the programs of one VM. The kernel releases a lock if its holder is killed."""

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from thems_vm.common.errors import Failure

POLL_S = 0.02


@contextmanager
def hold_lock(path: Path, busy: Failure | None = None, limit_s: float = 0, shared: bool = False) -> Iterator[None]:
    """Lock a file or a directory. Raise `busy` if it is not free within `limit_s`; without `busy`, wait for ever."""
    how, deadline = fcntl.LOCK_SH if shared else fcntl.LOCK_EX, time.monotonic() + limit_s
    opened = os.open(path, os.O_RDONLY if path.is_dir() else os.O_WRONLY | os.O_CREAT, 0o666)
    try:
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(opened, how | (fcntl.LOCK_NB if busy else 0))
                break
            if busy and time.monotonic() >= deadline:
                raise busy
            time.sleep(POLL_S)
        yield
    finally:
        os.close(opened)
