"""Process identities, used to detect that the run holding a lease has died."""

import os
from pathlib import Path


def identify() -> str:
    """Return a globally unique id of this process: boot id, PID namespace, PID and start time."""
    return f"{_host_identity()}.{os.getpid()}.{_read_start_time(os.getpid())}"


def is_dead(identity: str) -> bool:
    """Return True only if `identity` is a process of this boot and PID namespace that no longer exists."""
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
