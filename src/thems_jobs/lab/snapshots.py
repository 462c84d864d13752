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
from thems_jobs.lab.api.files import read_json, write_json
from thems_jobs.lab.client import BOOT_TIMEOUT_S, RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout

DISKS = "disks/*/*/*"  # STORAGE/VMID/ID, in the API's state
RUNNING = "running.json"  # in the API's state: the VMs to start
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
    if not (layout.state / RUNNING).exists():  # otherwise an interrupted attempt has shut some of them down
        running = _list_running(client)
        for first in _list_members(running)[:1]:
            client.run_in_guest(first.path, ["sh", "-c", f"echo '{BOOTSTRAP}' > {BOOTSTRAP_FILE}"])
        write_json(layout.state / RUNNING, [asdict(vm) for vm in running])
    _shut_down(client, _read_running(layout), report)
    report(f"saving the snapshot in {folder}")
    new = LabLayout(folder.with_name(f"{folder.name}.partial"))
    shutil.rmtree(new.directory, ignore_errors=True)
    new.directory.mkdir(mode=0o700, parents=True)
    _copy(saved := _list_files(layout), new.directory)
    layout.endpoint.unlink()
    _run("mv", layout.state, new.directory)
    for lower in new.state.glob(f"{DISKS}/lower"):
        lower.write_text(lower.read_text().replace(f"{layout.state}/", f"{LabLayout(folder).state}/"))
    _run("sync", "--file-system", new.directory)  # the VMs' disks skip fsync, but a snapshot outlives the host
    new.directory.rename(folder)
    _run("rm", "-rf", "--one-file-system", *saved)  # `lab down` would leave the operator's, and `lab up` refuse them


def check_lab(layout: LabLayout) -> None:
    """Raise LabError unless a snapshot can hold this running lab."""
    if layout.fake_machines.is_dir() or not layout.settings.exists():
        raise LabError("--snapshot needs real VMs, in a lab that this version has started")
    for upper in filter(Path.is_symlink, layout.state.glob(f"{DISKS}/upper")):
        raise LabError(f"--snapshot cannot hold VM {upper.parts[-3]}: `lab fault full-disk` has used it. Replace it")


def await_members(layout: LabLayout, client: RootClient) -> None:
    """Wait until all of Galera's members are healthy. Raise LabError if one is not: a restore could not start it."""
    for member in [] if (layout.state / RUNNING).exists() else _list_members(_list_running(client)):
        try:
            client.run_in_guest(member.path, ["timeout", "50", "sh", "-c", AWAIT_SYNC])
        except LabError:
            raise LabError(f"--snapshot: {member.name} fails its health check. Run: thems-jobs galera-health") from None


def check_snapshot(folder: Path) -> None:
    """Raise LabError unless `folder` is a snapshot whose disks have all their layers."""
    state = LabLayout(folder).state
    if not (state / RUNNING).is_file():
        raise LabError(f"--snapshot {folder}: expected a directory that `thems-jobs lab down --snapshot` wrote")
    for lower in state.glob(f"{DISKS}/lower"):
        for layer in (line for line in lower.read_text().splitlines() if not (lower.parent / line).is_dir()):
            raise LabError(f"--snapshot {folder} needs {layer}, which was moved or deleted. Put it back")


def restore_files(layout: LabLayout, folder: Path) -> list[RunningVm]:
    """Fill a lab directory from a snapshot, and return the VMs to start. Raise LabError on failure."""
    saved = LabLayout(folder)
    _copy(_list_files(saved), layout.directory)
    layout.state.mkdir(mode=0o700)
    _copy((path for path in saved.state.iterdir() if path.name not in ("disks", RUNNING)), layout.state)
    for disk in saved.state.glob(DISKS):
        disks.create_disk(layout.directory / disk.relative_to(folder), disk, linked=True)
    if layout.has_preset:
        options = json.loads(layout.init_options.read_text()) | {"password-file": str(layout.root_password)}
        layout.init_options.write_text(json.dumps(options, indent=2) + "\n")
    return _read_running(saved)


def _read_running(layout: LabLayout) -> list[RunningVm]:
    return [RunningVm(**vm) for vm in read_json(layout.state / RUNNING, [])]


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
        client.run_in_guest(member.path, ["sh", "-c", f"{AWAIT_SYNC}; rm -f {BOOTSTRAP_FILE}"], BOOT_TIMEOUT_S)


def _shut_down(client: RootClient, vms: Sequence[RunningVm], report: Report) -> None:
    """Shut the VMs down. Galera's members leave in turn, so that the first has the newest data."""
    members = _list_members(vms)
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
    """Return the lab's files and the operator's own, without the API's state and what belongs to the running lab."""
    running = (layout.endpoint, layout.process, layout.netns, layout.control, layout.lock)
    return [path for path in layout.directory.iterdir() if path not in (layout.state, layout.cache, *running)]


def _copy(paths: Iterable[Path], folder: Path) -> None:
    _run("cp", "-a", "--reflink=auto", *paths, folder)


def _run(*command: str | Path) -> None:
    """Run a command. Unlike shutil, cp and mv keep overlayfs' whiteouts."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"{command[0]} failed: {done.stderr.strip()[-300:]}")
