"""CPU limits through cgroups (v1 or v2), and the CPU time of processes."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
MIN_QUOTA_US = 1000  # the kernel's minimum, which gives the shortest period


def find_cpu_controller() -> Path | None:
    """Return the root of the hierarchy with the `cpu` controller; None if there is none that this user can write."""
    v1, v2 = CGROUPS / "cpu", CGROUPS / "cgroup.subtree_control"
    if (v1 / "cpu.cfs_quota_us").exists():
        return v1 if os.access(v1, os.W_OK) else None
    return CGROUPS if v2.exists() and "cpu" in v2.read_text().split() and os.access(CGROUPS, os.W_OK) else None


@contextmanager
def limit_cpu(pids: list[int], cores: float) -> Iterator[None]:
    """Limit each of these processes to a fraction of a core. Then move them back, and remove the cgroups."""
    root, period_us = find_cpu_controller(), round(MIN_QUOTA_US / cores)
    assert root, "there is no cgroup controller for the CPU"
    is_v2 = root == CGROUPS
    limits = {"cpu.cfs_period_us": str(period_us), "cpu.cfs_quota_us": str(MIN_QUOTA_US)}
    with ExitStack() as stack:
        for pid in pids:
            lines = (line.split(":", 2) for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
            origin = next(path for _, names, path in lines if ("" if is_v2 else "cpu") in names.split(","))
            (group := root / f"thems-bench-{pid}").mkdir()
            stack.callback(group.rmdir)
            for name, value in ({"cpu.max": f"{MIN_QUOTA_US} {period_us}"} if is_v2 else limits).items():
                (group / name).write_text(value)
            _move(pid, group)
            stack.callback(_move, pid, root / origin.lstrip("/"))
        yield


def _move(pid: int, group: Path) -> None:
    with suppress(ProcessLookupError):
        (group / "cgroup.procs").write_text(str(pid))


def read_cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process so far, with its ended threads and without its children."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock ID that clock_getcpuclockid(3) returns on Linux


def read_children_cpu_s(pid: int) -> dict[int, float]:
    """Return the CPU seconds of each running child of a process, by PID."""
    found = {}
    for child in map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()):
        with suppress(OSError):  # it has just ended
            found[child] = read_cpu_s(child)
    return found
