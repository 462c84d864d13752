"""The platforms that lab tests start from: what `init` writes, provisioned up to a stage.

A stage is built once for each state of the source, and cached for a day as a snapshot of the lab. Each restore takes
seconds and gives a lab of its own, so a test may break it and need not clean up.
"""

import fcntl
import hashlib
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

import pytest

from tests.lab import percona, proxysql
from tests.lab.database_shop import DatabaseShop
from tests.lab.real_lab import CACHE, connect, start_lab
from tests.lab.store_shop import move_backups_to_bucket, store_is_whole
from tests.lab.terminal import Terminal, empty_cluster, open_with_all_parts
from tests.support.go_programs import pause_timeout
from tests.support.sandbox import CHECKOUT
from tests.support.waiting import eventually
from thems_jobs.lab import telegram
from thems_jobs.lab.layout import LabLayout

SNAPSHOTS = CACHE / "snapshots"
SOURCES = ("src", "resources", "tests/lab/stages.py", "tests/lab/terminal.py")
MAX_AGE_HOURS = 24  # a snapshot's backups and templates age, until alerts ring for them
STARTED_AT = time.time()  # a snapshot rests on those of its earlier stages, so one process keeps to one directory
SETTLE_S = 120  # from the boot of the last VM until all health checks pass, on two busy cores


def _init(terminal: Terminal) -> None:
    """Run `init` with the lab's options, which leave out object storage, monitoring and HTTPS."""
    terminal.init()
    if percona.IS_SELECTED:
        percona.select_percona(terminal.layout)
    if proxysql.PACKAGE:
        proxysql.publish_proxysql(terminal.layout)
        proxysql.select_proxysql(terminal.layout)


def _deploy(terminal: Terminal) -> None:
    said = " ".join(terminal.run("thems-jobs wordpress-update --yes").split())
    assert f"log in at {terminal.layout.shop}/wp-admin/ as owner" in said


def _add_minio(terminal: Terminal) -> None:
    if not shutil.which("micromamba"):
        pytest.skip("not run: MinIO comes from conda-forge, and micromamba is missing")
    terminal.run("thems-jobs lab store --flavour minio")
    terminal.run("thems-jobs template build --yes")
    assert "of the 4 MinIO VMs" in terminal.run("thems-jobs provision store balancer --yes")


def _back_up_to_bucket(terminal: Terminal) -> None:
    move_backups_to_bucket(terminal.layout)


def _expect_no_outage(terminal: Terminal) -> None:
    """A platform without a shop has no outage, even while it is provisioned. A restore empties the chat."""
    assert [one.text for one in telegram.read_messages(terminal.layout) if "Customers cannot" in one.text] == []


@dataclass(frozen=True)
class Stage:
    """`steps` are functions, or commands of thems-jobs. They follow the stage `start`; "" is an empty cluster."""

    start: str
    steps: tuple[str | Callable[[Terminal], None], ...]


STAGES = {
    "templates": Stage("", (_init, "template build")),
    "web": Stage("templates", ("provision balancer web",)),
    "database": Stage("web", ("provision",)),
    "wordpress": Stage("database", (_deploy,)),
    "seaweedfs": Stage("templates", ("lab store", "template build store", "provision store")),
    "uploads": Stage("seaweedfs", ("up",)),
    "minio": Stage("templates", (_add_minio,)),
    "minio-database": Stage("minio", (_back_up_to_bucket, "template build", "provision", "backup")),
    "logs": Stage("templates", ("lab log-server", "template build", "provision balancer web monitor")),
    "zabbix": Stage("templates", ("lab zabbix", "template build", "provision", _expect_no_outage)),
    "everything": Stage("", (open_with_all_parts,)),
}


@contextmanager
def restore(stage: str, folder: Path) -> Iterator[DatabaseShop]:
    """Yield a running platform at a stage, in `folder`. THEMS_TEST_LAB names a running lab to use instead."""
    if os.geteuid() != 0:
        pytest.skip("lab VMs need root: mounts, network namespaces, control groups")
    with ExitStack() as stack:
        if running := os.environ.get("THEMS_TEST_LAB"):
            layout = LabLayout(Path(running))
        else:
            layout = stack.enter_context(_start(stage, folder)).layout
        shop, began = DatabaseShop(layout, connect(layout), folder), time.time()
        stack.callback(shop.end_runs)
        try:
            yield shop
        except Exception:  # a fixture never sees its test's failure: conftest.py reports those
            print(shop.describe_state(began))
            raise


def add_stage(name: str, stage: Stage) -> None:
    """Build a further stage, unless its snapshot exists. Others may then start from it."""
    STAGES[name] = stage
    with _hold_snapshots() as snapshots:
        _build(name, snapshots)


@contextmanager
def _start(stage: str, folder: Path) -> Iterator[Terminal]:
    with _hold_snapshots() as snapshots:
        with pause_timeout():  # a build falls on whichever test comes first, and its runs have their own timeouts
            _build(stage, snapshots)
        with start_lab(folder / "lab", "--snapshot", snapshots / stage) as layout:
            _await_backends(DatabaseShop(layout, connect(layout), folder))
            yield Terminal(layout)


def _await_backends(shop: DatabaseShop) -> None:
    """Wait until all backends are up, one load balancer and one proxy hold their VIPs, and object storage is whole."""

    def is_ready(tier: str) -> bool:
        views = [shop.table(vm) for vm in shop.tier(tier)]
        assert all(server["state"] == "up" for view in views for server in view["servers"].values()), views
        return not views or sum(bool(view["holds"]) for view in views) == 1

    tiers = ("balancer",) if proxysql.PACKAGE else ("proxy", "balancer")  # ProxySQL has no backend list
    eventually(lambda: all(map(is_ready, tiers)), "the restored platform does not serve", SETTLE_S)
    if shop.tier("store"):
        eventually(lambda: store_is_whole(shop), "the restored object storage is not healthy", SETTLE_S)


def _build(name: str, snapshots: Path) -> None:
    """Take the snapshot of a stage unless it exists. Another process that needs it meanwhile waits."""
    stage = STAGES[name]
    with (snapshots / f"{name}.lock").open("w") as lock, tempfile.TemporaryDirectory() as scratch:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if (snapshots / name).exists():
            return
        start, folder = stage.start, Path(scratch)
        with _start(start, folder) if start else empty_cluster(folder, "shared") as terminal:
            for step in stage.steps:
                if callable(step):
                    step(terminal)
                else:
                    terminal.run(f"thems-jobs {step}" if step.startswith("lab ") else f"thems-jobs {step} --yes")
            terminal.run(f"thems-jobs lab down --snapshot {snapshots / name}")


@contextmanager
def _hold_snapshots() -> Iterator[Path]:
    """Yield the directory of the current snapshots. Delete the others, unless a test still uses them."""
    current = find_snapshots(SNAPSHOTS, _identify_source(), STARTED_AT)
    SNAPSHOTS.mkdir(parents=True, exist_ok=True)
    with current.with_suffix(".lock").open("w") as held:
        fcntl.flock(held, fcntl.LOCK_SH)
        current.mkdir(exist_ok=True)
        for other in (path for path in SNAPSHOTS.iterdir() if path.is_dir() and path != current):
            with suppress(BlockingIOError), other.with_suffix(".lock").open("w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                shutil.rmtree(other, ignore_errors=True)
        yield current


def find_snapshots(parent: Path, source: str, now: float) -> Path:
    """Return the directory for the snapshots of a source: a recent one, or else a new one. `now` is Unix time."""
    folders = [parent / f"{source}-{int(now // 3600) - age}" for age in range(MAX_AGE_HOURS)]
    return next(filter(Path.is_dir, folders), folders[0])


@cache
def _identify_source() -> str:
    """Return a digest of all that decides what a stage is."""
    digest = hashlib.sha256(f"{percona.IS_SELECTED} {proxysql.PACKAGE}".encode())
    for source in (CHECKOUT / name for name in SOURCES):
        for file in sorted(filter(Path.is_file, (source, *source.rglob("*")))):
            if "__pycache__" not in file.parts:
                digest.update(bytes(file.relative_to(CHECKOUT)) + file.read_bytes())
    return digest.hexdigest()[:8]
