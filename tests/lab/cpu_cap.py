"""A CPU limit for PHP on lab web servers, so that two real cores can stand for many slow servers."""

import os
import re
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.lab.shop import Shop

CPU = Path("/sys/fs/cgroup/cpu")
PERIOD_US = 20_000


@contextmanager
def cap_php(shop: Shop, cores: float, list_vmids: Callable[[], Collection[int]]) -> Iterator[None]:
    """Limit PHP-FPM to `cores` on each VM that `list_vmids` returns. It is asked every second."""
    if not (CPU / "cpu.cfs_quota_us").exists():
        pytest.skip("not run: capping the CPU needs the cgroup v1 controller `cpu`")
    home, done = CPU / f"thems-bench-{os.getpid()}", threading.Event()
    member = re.compile(rf"^0::/{shop.layout.group}/vm(\d+)/.*php", re.MULTILINE)

    def cap(process: Path, vmids: Collection[int]) -> None:
        groups = (process / "cgroup").read_text()
        if home.name not in groups and (found := member.search(groups)) and int(found[1]) in vmids:
            (group := home / found[1]).mkdir(parents=True, exist_ok=True)
            (group / "cpu.cfs_period_us").write_text(str(PERIOD_US))
            (group / "cpu.cfs_quota_us").write_text(str(round(cores * PERIOD_US)))
            (group / "cgroup.procs").write_text(process.name)

    def watch() -> None:
        while not done.is_set():
            vmids = list_vmids()
            for process in (one for one in Path("/proc").iterdir() if one.name.isdigit()):
                with suppress(OSError):  # it has ended
                    cap(process, vmids)
            done.wait(1)

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield
    finally:
        done.set()
        watcher.join()
        for group in [*filter(Path.is_dir, home.iterdir()), home] if home.exists() else ():
            for pid in (group / "cgroup.procs").read_text().split():
                with suppress(OSError):
                    (CPU / "cgroup.procs").write_text(pid)
            group.rmdir()
