"""`lab up` and `lab down` leave nothing behind, even after a kill, and touch nothing else on the host."""

import itertools
import os
import signal
import subprocess
import threading
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from tests.lab.real_lab import CACHE, connect, lab_command, run_lab, start_lab
from tests.support.sampling import sample
from tests.support.waiting import eventually
from thems_jobs.lab.cgroups import find_trees
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.layout import LabLayout
from thems_jobs.lab.process import read_process

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

PHASES = ["keys and certificates", "network, API", "pool, role, token"]  # as `lab up` reports them

# Where the lab's tools (nspawn, ip netns, apt ...) would leave things on the host if they ran outside.
HOST_TRACES = (
    "run/systemd/nspawn/*", "run/netns/*", "run/lab/*", "var/lib/machines/*",
    "tmp/nspawn*", "tmp/mmdebstrap*", "tmp/apt-*", "tmp/thems-lab*",
)  # fmt: skip


@pytest.fixture
def layout(tmp_path: Path) -> Iterator[LabLayout]:
    """A directory for a lab, which is always taken down after the test."""
    layout = LabLayout(tmp_path / "lab")
    yield layout
    run_lab("down", "--dir", layout.directory)


def up(layout: LabLayout) -> subprocess.CompletedProcess[str]:
    """Start the lab with the shared cache."""
    return run_lab("up", "--dir", layout.directory, "--cache", CACHE)


def world_pid(layout: LabLayout) -> int:
    """Return the PID of the lab's supervisor."""
    process = read_process(layout.process)
    assert process is not None
    return process.pid


def lab_processes(layout: LabLayout) -> list[int]:
    """Return the processes in the lab's control groups, and the one above them."""
    inside = list[int]()
    for folder, _, _ in os.walk(find_trees().unified / layout.group):  # a VM that boots makes and removes groups
        with suppress(OSError):
            inside += [int(pid) for pid in (Path(folder) / "cgroup.procs").read_text().split()]
    return [*inside, world_pid(layout)]


def namespaces(pids: list[int]) -> set[str]:
    """Return the namespaces of these processes that differ from the test's."""
    return namespaces_of(map(str, pids)) - namespaces_of(["self"])


def namespaces_of(pids: Iterable[str]) -> set[str]:
    """Return the namespaces that these processes are in."""
    kinds = ("net", "mnt", "pid", "pid_for_children", "uts", "ipc")
    return _links(Path(f"/proc/{pid}/ns/{kind}") for pid in pids for kind in kinds)


def all_processes() -> set[str]:
    """Return the PID of every process on this host."""
    return {path.name for path in Path("/proc").glob("[0-9]*")}


def _links(paths: Iterable[Path]) -> set[str]:
    """Return the targets of these /proc links, skipping processes that exit meanwhile."""
    found = set()
    for path in paths:
        with suppress(OSError):
            found.add(str(path.readlink()))
    return found


def host_state() -> set[str]:
    """Return what a lab could leave on the host outside its folder: mounts and files of its tools.

    FUSE mounts are ignored: parallel tests create them, and a lab does not.
    """
    files = {str(path) for pattern in HOST_TRACES for path in Path("/").glob(pattern)}
    mounts = Path("/proc/self/mounts").read_text().splitlines()
    return files | {line for line in mounts if line.split()[2] != "fuse"}


def assert_host_is_unchanged(before: set[str]) -> None:
    """Compare with an earlier `host_state`. Parallel tests run apt too, but its files vanish when it exits."""

    def is_unchanged() -> bool:
        now = host_state()
        assert now - before == set()
        assert {entry for entry in before - now if not entry.startswith("/tmp/apt-")} == set()  # noqa: S108
        return True

    eventually(is_unchanged, "the lab has changed the host", within_s=60)


def boot_two_machines(layout: LabLayout) -> None:
    """Boot two VMs without cloud-init data from the image."""
    client = connect(layout)
    for vmid in (100, 101):
        options = {"scsi0": "shared:0,import-from=local:import/debian.qcow2", "net0": "virtio,bridge=vmbr0"}
        client.await_task(client.call("POST", "/nodes/pve1/qemu", vmid=vmid, memory=512, start=1, agent=1, **options))

        def running(vmid: int = vmid) -> bool:
            return bool(client.call("GET", f"/nodes/pve1/qemu/{vmid}/status/current")["status"] == "running")

        eventually(running, f"VM {vmid} does not run", within_s=30)


def assert_nothing_is_left(
    layout: LabLayout, pids: list[int], theirs: set[str], older: set[str], before: set[str]
) -> None:
    """Check processes, namespaces, mounts, control groups and files.

    Namespace numbers are reused, so only the processes in `older` are checked for them.
    """
    # They die at once, but disappear only when the host's init has reaped them.
    eventually(lambda: all_processes().isdisjoint(map(str, pids)), "processes are left", within_s=10)
    assert not theirs & namespaces_of(older)
    trees = find_trees()
    assert not (trees.unified / layout.group).exists()
    assert trees.v1_memory is None or not (trees.v1_memory / layout.group).exists()
    assert_host_is_unchanged(before)
    assert not layout.directory.exists()


def test_down_leaves_nothing_of_a_lab_with_vms(layout: LabLayout, tmp_path: Path) -> None:
    """Another lab is not affected, and a second `up` changes nothing."""
    before = host_state()
    assert up(layout).returncode == 0
    token, pid = layout.token.read_text(), world_pid(layout)
    again = up(layout)
    assert again.returncode == 0
    assert "is already running" in again.stdout
    assert again.stdout.splitlines()[-2:] == [
        f"Next: export THEMS_PLATFORM={layout.platform}",
        "Then: thems-jobs template build && thems-jobs provision",
    ]
    assert (layout.token.read_text(), world_pid(layout)) == (token, pid)
    other = LabLayout(tmp_path / "other")
    try:
        assert up(other).returncode == 0
        assert layout.endpoint.read_text() != other.endpoint.read_text()
        assert connect(other).call("GET", "/version")["version"].startswith("9.")
    finally:
        assert run_lab("down", "--dir", other.directory).returncode == 0
    boot_two_machines(layout)
    eventually(lambda: len(lab_processes(layout)) > 10, "hardly any process runs in the lab", within_s=60)
    pids = lab_processes(layout)
    theirs, older = namespaces(pids), all_processes()
    assert len(theirs) > 10
    down = run_lab("down", "--dir", layout.directory)
    assert down.returncode == 0, down.stderr
    assert "powering off the VMs" in down.stderr
    assert_nothing_is_left(layout, pids, theirs, older, before)
    again = run_lab("down", "--dir", layout.directory)
    assert again.returncode == 0
    assert "There is no lab" in again.stdout


@pytest.mark.parametrize(("below_unshare", "again"), sample(list(itertools.product([False, True], repeat=2)), 1))
def test_a_killed_lab_takes_everything_with_it(layout: LabLayout, below_unshare: bool, again: bool) -> None:
    """Also if it was brought up again meanwhile."""
    before = host_state()
    assert up(layout).returncode == 0
    boot_two_machines(layout)
    pids = lab_processes(layout)
    theirs, older = namespaces(pids), all_processes()
    first = victim = world_pid(layout)
    if below_unshare:
        victim = int(Path(f"/proc/{victim}/task/{victim}/children").read_text().split()[0])
    os.kill(victim, signal.SIGKILL)
    eventually(lambda: all_processes().isdisjoint(map(str, pids)), "processes are left", within_s=10)
    status = run_lab("status", "--dir", layout.directory)
    assert status.returncode == 4
    assert "no lab is up" in status.stderr
    if again:
        afresh = up(layout)
        assert afresh.returncode == 0, afresh.stderr
        assert "leftovers of a killed lab" in afresh.stderr
        assert world_pid(layout) != first
        assert connect(layout).call("GET", "/version")["version"].startswith("9.")
    assert run_lab("down", "--dir", layout.directory).returncode == 0
    assert_nothing_is_left(layout, pids, theirs, older, before)


@pytest.mark.parametrize(("phase", "again"), sample(list(itertools.product(PHASES, [False, True])), 1))
def test_up_killed_half_way_can_be_repeated_or_taken_down_at_once(layout: LabLayout, phase: str, again: bool) -> None:
    before = host_state()
    _kill_up_at(layout, CACHE, phase)
    if again:
        repeated = up(layout)
        assert repeated.returncode == 0, repeated.stderr
        assert connect(layout).call("GET", "/version")["version"].startswith("9.")
    assert run_lab("down", "--dir", layout.directory).returncode == 0
    assert_nothing_is_left(layout, [], set(), set(), before)


def test_up_that_is_terminated_takes_down_the_partial_lab(layout: LabLayout) -> None:
    before = host_state()
    assert _kill_up_at(layout, CACHE, "network, API", signal.SIGTERM) == 143
    assert [path.name for path in layout.directory.iterdir()] == ["lock"]
    assert not (find_trees().unified / layout.group).exists()
    assert_host_is_unchanged(before)


@pytest.mark.nightly
def test_a_test_that_is_interrupted_while_its_lab_starts_leaves_no_lab(layout: LabLayout) -> None:
    def interrupt() -> None:
        eventually(lambda: read_process(layout.process), "the lab does not start", within_s=300)
        os.kill(os.getpid(), signal.SIGINT)

    before = host_state()
    (interrupter := threading.Thread(target=interrupt, daemon=True)).start()
    with pytest.raises(KeyboardInterrupt), start_lab(layout.directory):
        interrupter.join()
    assert_nothing_is_left(layout, [], set(), set(), before)


def test_a_template_build_that_is_killed_leaves_neither_process_nor_mount(layout: LabLayout) -> None:
    before = host_state()
    _kill_up_at(layout, layout.cache, "extracting archives")
    eventually(lambda: not _processes_naming(layout.cache), "mmdebstrap still runs", within_s=10)
    assert run_lab("down", "--purge", "--dir", layout.directory).returncode == 0
    assert_nothing_is_left(layout, [], set(), set(), before)


def test_a_directory_with_other_files_is_neither_used_nor_emptied(tmp_path: Path) -> None:
    (tmp_path / "state").mkdir()
    (tmp_path / "token").write_text("not the lab's")
    refused = up(LabLayout(tmp_path))
    assert refused.returncode == 4
    assert "is not empty (state)" in refused.stderr
    down = run_lab("down", "--purge", "--dir", tmp_path)
    assert (down.returncode, "There is no lab" in down.stdout) == (0, True)
    assert {path.name for path in tmp_path.iterdir()} == {"state", "token"}


def test_a_folder_that_cannot_be_mounted_from_is_refused(tmp_path: Path) -> None:
    refused = up(LabLayout(tmp_path / "with, comma"))
    assert refused.returncode == 4
    assert "without spaces, colons, commas" in refused.stderr


def _kill_up_at(layout: LabLayout, cache: Path, phase: str, number: signal.Signals = signal.SIGKILL) -> int:
    """Start `lab up` and signal only that process when it reports `phase`; return its exit code."""
    command = lab_command("up", "--dir", layout.directory, "--cache", cache)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        assert any(phase in line for line in process.stderr), f"it never came to {phase!r}"
        process.send_signal(number)
        process.stderr.read()
    return process.returncode


def _processes_naming(path: Path) -> list[str]:
    """Return the command lines in which the path occurs."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            line = (process / "cmdline").read_text(errors="replace")
        except OSError:
            continue
        if str(path) in line and "\0down\0" not in line:
            found.append(line.replace("\0", " "))
    return found


def test_a_lab_on_a_host_with_unified_control_groups_only(layout: LabLayout) -> None:
    # Hide the v1 trees of a hybrid host in a private mount namespace. On a unified host, this changes nothing.
    view = 'umount -R /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup && exec "$@"'
    unified = ["unshare", "--mount", "--propagation", "private", "sh", "-c", view, "unified"]
    command = lab_command("up", "--dir", layout.directory, "--cache", CACHE)
    subprocess.run([*unified, *command], check=True, timeout=240)
    boot_two_machines(layout)
    agent = connect(layout)
    eventually(lambda: _pings(agent, 100), "the agent does not respond", within_s=60)
    pids = lab_processes(layout)
    assert len(pids) > 5
    subprocess.run([*unified, *lab_command("down", "--dir", layout.directory)], check=True, timeout=60)
    eventually(lambda: all_processes().isdisjoint(map(str, pids)), "processes are left", within_s=10)
    assert not (find_trees().unified / layout.group).exists()


def _pings(client: RootClient, vmid: int) -> bool:
    try:
        client.call("POST", f"/nodes/pve1/qemu/{vmid}/agent/ping")
    except LabError:
        return False
    return True
