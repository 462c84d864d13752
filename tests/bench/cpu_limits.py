"""CPU limits through cgroups (v1 or v2), and the CPU time of processes."""

import os
import re
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from tests.lab.shop import Shop
from thems_jobs.core.facts import SERVED

CGROUPS = Path("/sys/fs/cgroup")
PERIOD_US = 20_000  # the kernel's smallest quota, 1 ms, is then 0.05 cores
PREFIX = "thems-bench-"


def find_cpu_controller() -> Path | None:
    """Return the root of the hierarchy with the `cpu` controller; None if there is none that this user can write."""
    v1, v2 = CGROUPS / "cpu", CGROUPS / "cgroup.subtree_control"
    if (v1 / "cpu.cfs_quota_us").exists():
        return v1 if os.access(v1, os.W_OK) else None
    return CGROUPS if v2.exists() and "cpu" in v2.read_text().split() and os.access(CGROUPS, os.W_OK) else None


@contextmanager
def limit_cpu(limits: Mapping[int, float]) -> Iterator[None]:
    """Limit processes to fractions of a core, by PID. Then move them back, and remove the cgroups."""
    with ExitStack() as stack:
        for pid, cores in limits.items():
            _move(pid, stack.enter_context(_create_group(str(pid), cores, _find_group(pid))))
        yield


@contextmanager
def share_cpu(pids: Collection[int], cores: float) -> Iterator[None]:
    """Limit these processes and their children to `cores` in total, as if they were one VM."""
    with _create_group(str(min(pids)), cores, _find_group(min(pids))) as group:
        for pid in pids:
            for member in (pid, *read_children_cpu_s(pid)):
                _move(member, group)
        yield


@contextmanager
def cap_php(shop: Shop, cores: float, list_vmids: Callable[[], Collection[int]]) -> Iterator[None]:
    """Limit PHP-FPM to `cores` on each lab VM that `list_vmids` returns, so that two cores stand for many servers.

    It is asked every second. This needs cgroup v1: with v2, a process cannot leave its VM's cgroup for the CPU alone.
    """
    root = find_cpu_controller()
    if root is None or root == CGROUPS:
        pytest.skip("not run: capping PHP on lab VMs needs the cgroup v1 controller `cpu`")
    groups, stack = dict[str, Path](), ExitStack()
    member = re.compile(rf"^0::/{shop.layout.group}/vm(\d+)/.*php", re.MULTILINE)

    def cap(pid: int, vmids: Collection[int]) -> None:
        text = Path(f"/proc/{pid}/cgroup").read_text()
        if PREFIX not in text and (found := member.search(text)) and int(found[1]) in vmids:
            if found[1] not in groups:
                group = _create_group(f"{os.getpid()}-{found[1]}", cores, _find_group(pid))
                groups[found[1]] = stack.enter_context(group)
            _move(pid, groups[found[1]])

    with stack, _watch_processes(lambda: partial(cap, vmids=list_vmids())):
        yield


@contextmanager
def deprioritize_builds(shop: Shop) -> Iterator[None]:
    """Give Ansible, and SSH sessions on VMs that do not serve, only the CPU that everything else leaves idle.

    On a cluster, the control node and a VM that is being built have their own cores.
    Without the cgroup v1 controller `cpu`, nothing changes.
    """
    root = find_cpu_controller()
    if root is None or root == CGROUPS:
        yield
        return
    sshd = re.compile(rf"^0::/{shop.layout.group}/vm(\d+)/.*/ssh[.]service$", re.MULTILINE)
    ansible, origin = bytes(shop.program.with_name("ansible-playbook")), _find_group(os.getpid())

    def list_serving() -> set[int]:
        rows = shop.client.call("GET", "/cluster/resources", type="vm")
        return {int(row["vmid"]) for row in rows if any(f"phase-{one}" in row.get("tags", "") for one in SERVED)}

    def assign(pid: int, serving: Collection[int]) -> None:
        text = Path(f"/proc/{pid}/cgroup").read_text()
        if found := sshd.search(text):
            if (is_serving := int(found[1]) in serving) == (PREFIX in text):
                _move(pid, origin if is_serving else group)
        elif PREFIX not in text and ansible in Path(f"/proc/{pid}/cmdline").read_bytes():
            _move(pid, group)

    idle = _open_group(f"{os.getpid()}-builds", {"cpu.idle": 1}, origin)
    with idle as group, _watch_processes(lambda: partial(assign, serving=list_serving())):
        yield


@contextmanager
def _watch_processes(prepare: Callable[[], Callable[[int], None]]) -> Iterator[None]:
    """Once a second, call `prepare`, and then the function that it returns with each PID."""
    done = threading.Event()

    def watch() -> None:
        while not done.wait(1):
            visit = prepare()
            for process in Path("/proc").glob("[0-9]*"):
                with suppress(OSError):  # it has ended
                    visit(int(process.name))

    with ThreadPoolExecutor(1) as thread:
        watching = thread.submit(watch)
        try:
            yield
        finally:
            done.set()
        watching.result()


def _find_group(pid: int) -> Path:
    root = find_cpu_controller()
    assert root, "there is no cgroup controller for the CPU"
    lines = (line.split(":", 2) for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    return root / next(path[1:] for _, names, path in lines if ("" if root == CGROUPS else "cpu") in names.split(","))


def _create_group(name: str, cores: float, origin: Path) -> AbstractContextManager[Path]:
    """Return `_open_group` for a cgroup that gets `cores` even on a busy host, and no more."""
    quota_us = round(cores * PERIOD_US)
    v1 = {"cpu.cfs_period_us": PERIOD_US, "cpu.cfs_quota_us": quota_us, "cpu.shares": 262144}
    v2 = {"cpu.max": f"{quota_us} {PERIOD_US}", "cpu.weight": 10000}
    return _open_group(name, v2 if find_cpu_controller() == CGROUPS else v1, origin)


@contextmanager
def _open_group(name: str, settings: Mapping[str, object], origin: Path) -> Iterator[Path]:
    """Yield a new cgroup with these values in its files. Then move its processes to `origin`."""
    (group := (find_cpu_controller() or CGROUPS) / f"{PREFIX}{name}").mkdir()
    try:
        for key, value in settings.items():
            (group / key).write_text(str(value))
        yield group
    finally:
        while pids := (group / "cgroup.procs").read_text().split():
            for pid in pids:
                _move(int(pid), origin)
        group.rmdir()


def _move(pid: int, group: Path) -> None:
    with suppress(ProcessLookupError):
        (group / "cgroup.procs").write_text(str(pid))


def read_cpu_s(pid: int) -> float:
    """Return the CPU seconds of a process so far, with its ended threads and without its children."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock ID that clock_getcpuclockid(3) returns on Linux


def measure_cores(pids: Collection[int], seconds: float) -> dict[int, float]:
    """Return the fraction of a core that each process uses in the next `seconds`, by PID."""
    began, before = time.monotonic(), {pid: read_cpu_s(pid) for pid in pids}
    time.sleep(seconds)
    return {pid: (read_cpu_s(pid) - before[pid]) / (time.monotonic() - began) for pid in pids}


def read_children_cpu_s(pid: int) -> dict[int, float]:
    """Return the CPU seconds of each running child of a process, by PID."""
    found = {}
    for child in map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split()):
        with suppress(OSError):  # it has just ended
            found[child] = read_cpu_s(child)
    return found
