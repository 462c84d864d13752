"""Identifies a process, to tell later whether the run that holds a lease is still alive."""

import os
from pathlib import Path


def identify() -> str:
    """Return what identifies this process among all that ever ran: boot, pid namespace, pid, start time."""
    return f"{_host_identity()}.{os.getpid()}.{_read_start_time(os.getpid())}"


def is_dead(identity: str) -> bool:
    """Given an identity, return True only if it was a process of this boot and pid namespace, and is gone."""
    here, _, rest = identity.partition(".")
    pid, _, started = rest.partition(".")
    return here == _host_identity() and pid.isdigit() and _read_start_time(int(pid)) != started


def _host_identity() -> str:
    boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip().replace("-", "")[:12]
    return f"{boot}-{Path('/proc/self/ns/pid').stat().st_ino}"


def _read_start_time(pid: int) -> str:
    """Return a process's start time in clock ticks since boot (proc(5), field 22), or "" if it does not exist."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[19]
    except (OSError, IndexError):
        return ""
