"""The network namespace of the VMs (`reach.netns`), and the host's, which has the internet access."""

import ctypes
import errno
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

from thems_jobs.errors import UsageError

CLONE_NEWNET = 0x40000000  # from linux/sched.h
CURRENT = "/proc/thread-self/ns/net"

_host: list[int] = []  # a descriptor of the host's namespace, once a thread is about to leave it


def enter_network(path: str) -> None:
    """Move this thread, and all that it starts, into the network namespace at `path`. Raise UsageError on failure."""
    subject, lab = f"reach.netns {path}", "For the lab: thems-jobs lab up."
    needs_root = "the VMs are in a network namespace that only root may enter: run it as root (sudo)."
    try:
        if not _host:
            _host.append(os.open(CURRENT, os.O_RDONLY))
        with Path(path).open("rb") as namespace:
            libc = ctypes.CDLL(None, use_errno=True)  # os.setns came with Python 3.12
            if libc.setns(namespace.fileno(), CLONE_NEWNET) == 0:
                return
            number = ctypes.get_errno()
    except PermissionError as error:
        raise UsageError("network-unreachable", subject, [needs_root]) from error
    except OSError as error:
        sentence = f"the VMs' network namespace cannot be opened ({error.strerror})."
        raise UsageError("network-unreachable", subject, [sentence], lab) from error
    if number == errno.EPERM:
        raise UsageError("network-unreachable", subject, [needs_root])
    sentence = f"this is not a network namespace that can be entered ({os.strerror(number)})."
    raise UsageError("network-unreachable", subject, [sentence], lab)


@contextmanager
def use_network(path: str | Path) -> Iterator[None]:
    """Run a block in the network namespace at `path`. Raise UsageError if this thread cannot enter it."""
    with Path(CURRENT).open("rb") as before:
        enter_network(str(path))
        try:
            yield
        finally:
            enter_network(f"/proc/self/fd/{before.fileno()}")


def use_host_network() -> AbstractContextManager[None]:
    """Run a block in the network namespace in which this process was started."""
    host = f"/proc/self/fd/{_host[0]}" if _host else CURRENT
    return nullcontext() if Path(CURRENT).samefile(host) else use_network(host)
