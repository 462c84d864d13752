"""The lab's cgroups: one for the lab, with a child per VM.

Inside the lab, /sys/fs/cgroup is always the unified (v2) hierarchy, so VMs boot the same way on unified and hybrid
hosts. If the host has the memory controller in a v1 hierarchy, VMs join that one too. See cgroups(7).
"""

import errno
import os
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from thems_jobs.lab.errors import LabError

V1_MEMORY = Path("/run/lab/cgroup-memory")
UNIFIED = Path("/sys/fs/cgroup")


@dataclass(frozen=True)
class HostTrees:
    """The host's mount points of the unified hierarchy and of the v1 memory controller (None if it has none)."""

    unified: Path
    v1_memory: Path | None


def find_trees() -> HostTrees:
    """Return the host's cgroup mounts. Raise LabError if there is no unified hierarchy."""
    unified: Path | None = None
    v1_memory: Path | None = None
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, mount_point, kind, options, *_ = line.split()
        if kind == "cgroup2" and unified is None:
            unified = Path(mount_point)
        if kind == "cgroup" and "memory" in options.split(","):
            v1_memory = Path(mount_point)
    if unified is None:
        raise LabError(
            "no cgroup2 file system is mounted, and lab VMs run systemd, which needs one: "
            "run `mkdir -p /sys/fs/cgroup/unified && mount -t cgroup2 none /sys/fs/cgroup/unified`, then try again"
        )
    return HostTrees(unified, v1_memory)


def mount_unified(trees: HostTrees) -> None:
    """Mount the unified hierarchy where systemd expects it. Call this in the lab's mount namespace."""
    if trees.v1_memory is not None:
        V1_MEMORY.mkdir(parents=True)
        subprocess.run(["mount", "--bind", str(trees.v1_memory), str(V1_MEMORY)], check=True)
    if trees.unified != UNIFIED:
        subprocess.run(["mount", "--bind", str(trees.unified), str(UNIFIED)], check=True)


def remove_lab_groups(name: str) -> None:
    """Remove the cgroups of a stopped lab. Raise LabError if they still contain processes."""
    trees = find_trees()
    for tree in (trees.unified, trees.v1_memory):
        if tree is not None and not _remove_tree(tree / name, within_s=5.0):
            raise LabError(f"control group {tree / name} cannot be removed: processes of the lab are still in it")


def kill_lab_groups(name: str) -> None:
    """Kill all processes in the lab's cgroups. There are none unless `lab up` was interrupted."""
    _kill(find_trees().unified / name)


class LabGroups:
    """The lab's cgroups in both hierarchies, as seen from inside the lab."""

    def __init__(self, name: str) -> None:
        """Create the lab's cgroups and move this process into the supervisor's."""
        self._unified = UNIFIED / name
        self._v1_memory = V1_MEMORY / name if V1_MEMORY.is_dir() else None
        self._unified.mkdir(exist_ok=True)
        if self._v1_memory is not None:
            self._v1_memory.mkdir(exist_ok=True)
        self.enter("world")
        # This fails if a container's root cgroup contains processes. VMs then run without accounting and report 0.
        for group in (UNIFIED, self._unified):
            for controller in ("memory", "pids"):
                with suppress(OSError):
                    (group / "cgroup.subtree_control").write_text(f"+{controller}")

    def enter(self, leaf: str) -> None:
        """Move the calling process into a leaf cgroup."""
        for folder in self.make(leaf):
            (folder / "cgroup.procs").write_text(str(os.getpid()))

    def make(self, leaf: str) -> list[Path]:
        """Create a leaf cgroup in each hierarchy if it is missing, and return the directories."""
        folders = [self._unified / leaf]
        if self._v1_memory is not None:
            folders.append(self._v1_memory / leaf.split("/")[0])
        for folder in folders:
            folder.mkdir(parents=True, exist_ok=True)
        return folders

    def limit_memory(self, leaf: str, memory_mib: int) -> None:
        """Set a VM's memory limit. Do nothing if the memory controller is unavailable."""
        limit = str(memory_mib * 1024 * 1024)
        with suppress(OSError):
            if self._v1_memory is not None:
                (self._v1_memory / leaf / "memory.limit_in_bytes").write_text(limit)
            else:
                (self._unified / leaf / "memory.max").write_text(limit)

    def get_memory_used(self, leaf: str) -> int:
        """Return a VM's memory use in bytes, excluding inactive file cache; 0 without the memory controller."""
        with suppress(OSError):
            if self._v1_memory is not None:
                folder, usage, cache = self._v1_memory / leaf, "memory.usage_in_bytes", "total_inactive_file"
            else:
                folder, usage, cache = self._unified / leaf, "memory.current", "inactive_file"
            numbers = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
            return max(int((folder / usage).read_text()) - int(numbers[cache]), 0)
        return 0

    def kill(self, leaf: str) -> None:
        """Kill every process of a VM, even if frozen. Do nothing if its cgroup is gone."""
        _kill(self._unified / leaf)

    def freeze(self, leaf: str, frozen: bool) -> None:
        """Freeze or thaw every process of a VM."""
        (self._unified / leaf / "cgroup.freeze").write_text("1" if frozen else "0")

    def remove(self, leaf: str) -> bool:
        """Remove a VM's cgroups. Return False if they still contain processes after five seconds."""
        trees = [tree for tree in (self._unified, self._v1_memory) if tree is not None]
        removed = [_remove_tree(tree / leaf, within_s=5.0) for tree in trees]  # all are tried, even if one fails
        return all(removed)


def _kill(group: Path) -> None:
    try:
        (group / "cgroup.kill").write_text("1")
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENODEV):  # ENODEV: removed between open and write
            raise


def _remove_tree(folder: Path, within_s: float) -> bool:
    """Remove a cgroup and its children. Return False if processes remain after `within_s`."""
    deadline = time.monotonic() + within_s
    while folder.is_dir():
        for inner, _, _ in os.walk(folder, topdown=False):
            with suppress(OSError):
                Path(inner).rmdir()
        if not folder.is_dir():
            break
        if time.monotonic() > deadline:
            return False
        time.sleep(0.02)
    return True
