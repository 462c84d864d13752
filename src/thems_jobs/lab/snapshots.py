"""Snapshots of a whole lab: its files, and the disks of its VMs after a clean shutdown.

A restored VM's disk is an empty overlay on the snapshot's. So a restore copies no disk, and several labs can share
one snapshot. The snapshot must stay in place while they run, and so must any snapshot that it was restored from.
"""

import json
import shutil
import subprocess
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

from thems_jobs.lab import disks
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout

INDEX = "snapshot.json"
# By tier. Each group starts after the one before, and the database beside them. Other VMs start last, so that Zabbix
# sees no outage. A shutdown has the reverse order.
BOOT_ORDER = (("store", "proxy"), ("web", "balancer"))
AWAIT_SYNC = "until curl --silent --fail http://127.0.0.1:9200/; do sleep 0.2; done"
# Galera does not restart by itself. This line of tmpfiles.d(5) makes one member bootstrap at its next boot.
BOOTSTRAP_FILE = "/etc/tmpfiles.d/lab-bootstrap.conf"
BOOTSTRAP = "f /run/mariadb-wsrep-new-cluster - - - - _WSREP_NEW_CLUSTER=--wsrep-new-cluster"

Report = Callable[[str], None]


@dataclass(frozen=True)
class RunningVm:
    """A VM that ran when the snapshot was taken. `path` is its path in the API; `tier` is "" if it has none."""

    name: str
    path: str
    tier: str


def take_snapshot(layout: LabLayout, client: RootClient, folder: Path, report: Report) -> None:
    """Shut the VMs down, and move the lab's files to the new directory `folder`. Raise LabError on failure.

    The lab is unusable afterwards. `folder` appears only when it is complete.
    """
    if any(upper.is_symlink() for upper in layout.state.glob("disks/*/*/*/upper")):
        raise LabError("a snapshot cannot hold a disk that `lab fault full-disk` has used; replace that VM first")
    running = _list_running(client)
    _shut_down(client, running, report)
    report(f"saving the snapshot in {folder}")
    layout.endpoint.unlink()
    new = LabLayout(folder.with_name(f"{folder.name}.partial"))
    shutil.rmtree(new.directory, ignore_errors=True)
    new.directory.mkdir(mode=0o700, parents=True)
    _run("mv", layout.state, new.directory)
    _copy(_list_files(layout), new.directory)
    for lower in new.state.glob("disks/*/*/*/lower"):
        lower.write_text(lower.read_text().replace(f"{layout.directory}/state/", f"{folder}/state/"))
    index = {"directory": str(layout.directory), "running": [asdict(vm) for vm in running]}
    (new.directory / INDEX).write_text(json.dumps(index, indent=1) + "\n")
    _run("sync", "--file-system", new.directory)  # a snapshot does outlive the host
    new.directory.rename(folder)


def restore_files(layout: LabLayout, folder: Path) -> list[RunningVm]:
    """Fill a lab directory from a snapshot, and return the VMs to start. Raise LabError if `folder` is none."""
    if not (folder / INDEX).is_file():
        raise LabError(f"--snapshot {folder}: expected a directory that `thems-jobs lab down --snapshot` wrote")
    index, saved = json.loads((folder / INDEX).read_text()), LabLayout(folder)
    _copy(_list_files(saved), layout.directory)
    layout.state.mkdir(mode=0o700)
    _copy((path for path in saved.state.iterdir() if path.name != "disks"), layout.state)
    for disk in saved.state.glob("disks/*/*/*"):
        disks.create_disk(layout.directory / disk.relative_to(folder), disk, linked=True)
    if layout.has_preset:
        layout.init_options.write_text(
            layout.init_options.read_text().replace(index["directory"], str(layout.directory))
        )
    return [RunningVm(**vm) for vm in index["running"]]


def start_vms(client: RootClient, vms: Sequence[RunningVm], report: Report) -> None:
    """Start the VMs of a snapshot, and wait until they have booted. Raise LabError on failure."""
    *groups, others = _group(vms)
    with ThreadPoolExecutor(1) as thread:
        cluster = thread.submit(_start_members, client, _list_members(vms), report)
        for group in groups:
            _for_each("starting", client.boot, group, report)
        cluster.result()
    _for_each("starting", client.boot, others, report)


def _start_members(client: RootClient, members: Sequence[RunningVm], report: Report) -> None:
    """Start Galera's members in turn.

    With MariaDB 11.8, a joiner gave up that met the first member while it started. Of two joiners, one failed its IST.
    """
    for member in members:
        report(f"starting {member.name}")
        client.boot(member.path)
        client.run_in_guest(member.path, ["sh", "-c", f"{AWAIT_SYNC}; rm -f {BOOTSTRAP_FILE}"])


def _shut_down(client: RootClient, vms: Sequence[RunningVm], report: Report) -> None:
    """Shut the VMs down. Galera's members leave in turn, and the last one is told to bootstrap."""
    members = _list_members(vms)
    for first in members[:1]:
        client.run_in_guest(first.path, ["sh", "-c", f"echo '{BOOTSTRAP}' > {BOOTSTRAP_FILE}"])
    for group in reversed([*([member] for member in members), *_group(vms)]):
        _for_each("shutting down", partial(client.shut_down, force=False), group, report)


def _list_running(client: RootClient) -> list[RunningVm]:
    found = []
    for row in client.call("GET", "/cluster/resources", type="vm"):
        path = f"/nodes/{row['node']}/qemu/{row['vmid']}"
        if client.call("GET", f"{path}/status/current")["status"] == "running":
            config = client.call("GET", f"{path}/config")
            tiers = [tag.removeprefix("tier-") for tag in config.get("tags", "").split(";") if tag.startswith("tier-")]
            found.append(RunningVm(config.get("name", str(row["vmid"])), path, "".join(tiers[:1])))
    return sorted(found, key=lambda vm: vm.name)


def _list_members(vms: Sequence[RunningVm]) -> list[RunningVm]:
    return [vm for vm in vms if vm.tier == "db"]


def _group(vms: Sequence[RunningVm]) -> list[list[RunningVm]]:
    """Return the VMs of each group in BOOT_ORDER, and then all others that are not Galera's members."""
    named = {"db", *(tier for tiers in BOOT_ORDER for tier in tiers)}
    return [
        *([vm for vm in vms if vm.tier in tiers] for tiers in BOOT_ORDER),
        [vm for vm in vms if vm.tier not in named],
    ]


def _for_each(doing: str, act: Callable[[str], None], vms: Sequence[RunningVm], report: Report) -> None:
    """Call `act` with the paths of all VMs at once."""
    if vms:
        report(f"{doing} {', '.join(vm.name for vm in vms)}")
        with ThreadPoolExecutor(len(vms)) as pool:
            list(pool.map(act, [vm.path for vm in vms]))


def _list_files(layout: LabLayout) -> list[Path]:
    """Return what a snapshot copies: all but the API's state, and what belongs to the running lab."""
    left_out = (layout.state, layout.endpoint, layout.process, layout.netns, layout.control)
    return [
        path
        for path in dict.fromkeys(layout.generated_paths)
        if path.parent == layout.directory and path not in left_out and path.exists()
    ]


def _copy(paths: Iterable[Path], folder: Path) -> None:
    _run("cp", "-a", "--reflink=auto", *paths, folder)


def _run(*command: str | Path) -> None:
    """Run a command. Unlike shutil, cp and mv keep overlayfs' whiteouts."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"{command[0]} failed: {done.stderr.strip()[-300:]}")
