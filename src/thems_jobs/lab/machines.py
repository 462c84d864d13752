"""The lab's VMs: systemd-nspawn containers on overlay disks, each with its own network namespace and cgroup.

This code runs only inside the lab's namespaces (see supervisor.py), so killing the supervisor removes everything.
"""

import os
import shutil
import signal
import subprocess
import threading
import time
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from thems_jobs.lab import disks, guest_agent, network
from thems_jobs.lab.cgroups import LabGroups
from thems_jobs.lab.hypervisor import GuestError, GuestSpec
from thems_jobs.lab.layout import FUSE

REBOOT_STATUS = 133  # exit status of systemd-nspawn --keep-unit when the guest reboots
POWER_OFF_SIGNAL = signal.SIGRTMIN + 4  # systemd as pid 1: clean power off, as after an ACPI power button
START_TIMEOUT_S = 30.0
SEED = "/var/lib/cloud/seed/nocloud"  # a container has no CD drive; cloud-init reads the same files from here


@dataclass
class _Machine:
    spec: GuestSpec
    disk: Path
    root: Path
    leaf: str  # its control group
    leader: int | None = None  # pid 1 of the guest, as seen from the lab
    killed: bool = False
    frozen: bool = False
    off: threading.Event = field(default_factory=threading.Event)

    @property
    def seed(self) -> Path:
        """The directory that stands for its cloud-init drive."""
        return self.root.with_suffix(".seed")


class NspawnHypervisor:
    """A hypervisor that runs guests with systemd-nspawn and writes their console output to `logs`."""

    def __init__(self, logs: Path, groups: LabGroups, mounts: Path = Path("/run/lab")) -> None:
        """Use `mounts` as the parent directory of the running VMs' mount points."""
        self._logs = logs
        self._groups = groups
        self._mounts = mounts
        self._machines: dict[int, _Machine] = {}
        self._lock = threading.Lock()

    def create_disk(self, disk: Path, source: Path | None, *, linked: bool) -> None:
        """Create an empty disk, a linked clone, or a full clone that shares only the base image."""
        disks.create_disk(disk, source, linked=linked)

    def delete_disk(self, disk: Path) -> None:
        """Delete the disk if it exists."""
        disks.delete_disk(disk)

    def remove_agent(self, disk: Path) -> None:
        """Remove the guest agent's unit from a new disk."""
        disks.hide_files(disk, guest_agent.PREINSTALLED)

    def start(self, spec: GuestSpec, disk: Path) -> None:
        """Boot the guest and wait for its init process. Raise GuestError if it does not start."""
        machine = _Machine(spec, disk, self._mounts / str(spec.vmid), leaf=f"vm{spec.vmid}")
        with self._lock:
            if spec.vmid in self._machines:
                raise GuestError(f"VM {spec.vmid} already running")
            self._machines[spec.vmid] = machine
        try:
            disks.mount_disk(disk, machine.root)
            _write_seed(machine)
            network.plug(spec)
            self._groups.make(machine.leaf)
            self._groups.limit_memory(machine.leaf, spec.memory_mib)
            self._groups.make(f"{machine.leaf}/agent")
        except BaseException:
            self._clean_up(machine)
            raise
        threading.Thread(target=self._keep_powered, args=(machine,), name=machine.leaf, daemon=True).start()
        deadline = time.monotonic() + START_TIMEOUT_S
        while machine.leader is None:
            if machine.off.wait(0.01) or time.monotonic() > deadline:
                self.kill(spec.vmid)
                raise GuestError(f"start failed: the guest's pid 1 did not start; see {self._console(machine)}")

    def kill(self, vmid: int) -> None:
        """Power the guest off hard and wait for the cleanup. Idempotent."""
        machine = self._machines.get(vmid)
        if machine is None:
            return
        machine.killed = True
        while not machine.off.is_set():
            self._groups.kill(machine.leaf)  # repeatedly: the guest may be between two boots
            machine.off.wait(0.05)

    def shutdown(self, vmid: int) -> None:
        """Request a clean shutdown without waiting for it."""
        machine = self._machines.get(vmid)
        if machine is not None and machine.leader is not None:
            with suppress(ProcessLookupError):
                os.kill(machine.leader, POWER_OFF_SIGNAL)

    def is_running(self, vmid: int) -> bool:
        """Return whether the guest is powered on."""
        return vmid in self._machines

    def ping_agent(self, vmid: int) -> bool:
        """Return whether the guest has reached multi-user.target and is neither frozen nor shutting down."""
        machine = self._machines.get(vmid)
        return (
            machine is not None
            and machine.leader is not None
            and not machine.frozen
            and guest_agent.is_active(machine.leader)
        )

    def exec_in_guest(self, vmid: int, argv: list[str], input_data: bytes) -> tuple[int, bytes, bytes]:
        """Run argv in the guest; return exit code, stdout, stderr. Raise GuestError if argv[0] is missing."""
        return guest_agent.execute(*self._agent(vmid), argv, input_data)

    def read_guest_file(self, vmid: int, path: str) -> bytes:
        """Return the content of a guest file. Raise GuestError if it cannot be read."""
        return guest_agent.read_file(*self._agent(vmid), path)

    def write_guest_file(self, vmid: int, path: str, content: bytes) -> None:
        """Write a guest file. Raise GuestError on failure."""
        guest_agent.write_file(*self._agent(vmid), path, content)

    def list_guest_interfaces(self, vmid: int) -> list[dict[str, object]]:
        """Return the interfaces in the format of the guest agent's guest-network-get-interfaces."""
        self._agent(vmid)
        return network.list_interfaces(vmid)

    def cut_network(self, vmid: int, cut: bool) -> None:
        """Disconnect the guest from the network, or reconnect it."""
        self._powered(vmid)
        network.cut(vmid, cut)

    def freeze(self, vmid: int, frozen: bool) -> None:
        """Freeze or resume the guest."""
        machine = self._powered(vmid)
        self._groups.freeze(machine.leaf, frozen)
        machine.frozen = frozen

    def get_memory_used(self, vmid: int) -> int:
        """Return the guest's memory use in bytes; 0 if it is off."""
        machine = self._machines.get(vmid)
        return self._groups.get_memory_used(machine.leaf) if machine is not None else 0

    def _powered(self, vmid: int) -> _Machine:
        machine = self._machines.get(vmid)
        if machine is None:
            raise GuestError(f"VM {vmid} not running")
        return machine

    def _agent(self, vmid: int) -> tuple[int, list[Path]]:
        """Return the guest's pid 1, and the control groups for its agent's commands."""
        machine = self._machines.get(vmid)
        if machine is None or machine.leader is None or not self.ping_agent(vmid):
            raise GuestError(guest_agent.NOT_RUNNING)
        return machine.leader, self._groups.make(f"{machine.leaf}/agent")

    def _keep_powered(self, machine: _Machine) -> None:
        """Run the guest until it powers off or is killed; a reboot inside starts it again."""
        status: int | None = REBOOT_STATUS
        try:
            while status == REBOOT_STATUS and not machine.killed:
                with self._console(machine).open("ab") as console:
                    process = subprocess.Popen(
                        self._boot_command(machine), stdin=subprocess.DEVNULL, stdout=console, stderr=console
                    )
                    self._find_leader(machine, process)
                    status = process.wait()
                machine.leader = None
        finally:
            self._clean_up(machine)

    def _boot_command(self, machine: _Machine) -> list[str]:
        folders = self._groups.make(machine.leaf)
        joins = "".join(f'echo $$ > "{folder}/cgroup.procs"; ' for folder in folders)
        return [
            "sh", "-c", joins + 'exec "$@"', "boot",
            "env", "SYSTEMD_NSPAWN_API_VFS_WRITABLE=network",  # guests set their own network's sysctls
            "systemd-nspawn", "-q", "-b", "-D", str(machine.root), "-M", f"vm{machine.spec.vmid}",
            f"--hostname={machine.spec.name}", "--register=no", "--keep-unit", "--console=read-only",
            f"--network-namespace-path=/run/netns/{network.format_namespace_name(machine.spec.vmid)}",
            "--capability=CAP_NET_ADMIN",  # keepalived adds and removes VIPs
            *([f"--bind={FUSE}:/dev/fuse"] if FUSE.exists() else []),
            f"--bind-ro={machine.seed}:{SEED}",
            "--resolv-conf=off", "--timezone=off", "--link-journal=no",
        ]  # fmt: skip

    def _find_leader(self, machine: _Machine, process: subprocess.Popen[bytes]) -> None:
        """Wait until one of nspawn's children is systemd with pid 1 in its namespace; record it as the leader."""
        children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
        while process.poll() is None:
            with suppress(OSError):
                for child in children.read_text().split():
                    if _is_guest_init(Path("/proc") / child):
                        machine.leader = int(child)
                        return
            time.sleep(0.01)

    def _clean_up(self, machine: _Machine) -> None:
        """Unmount the disk, remove the guest's namespace and cgroups, and then mark it as off."""
        vmid = machine.spec.vmid
        self._groups.kill(machine.leaf)
        self._groups.remove(machine.leaf)
        network.unplug(vmid)
        disks.unmount_disk(machine.root)
        with self._lock:
            del self._machines[vmid]
        machine.off.set()

    def _console(self, machine: _Machine) -> Path:
        return self._logs / f"console-{machine.spec.vmid}.log"


def _write_seed(machine: _Machine) -> None:
    """Write the cloud-init drive. Like Proxmox, the lab does so at each start, but not at a reboot inside the guest."""
    shutil.rmtree(machine.seed, ignore_errors=True)
    machine.seed.mkdir()
    for name, text in machine.spec.seed.items():
        (machine.seed / name).write_text(text)


def _is_guest_init(process: Path) -> bool:
    status = dict(line.split(":\t", 1) for line in (process / "status").read_text().splitlines() if ":\t" in line)
    return status["Name"] == "systemd" and status["NSpid"].split()[-1] == "1"
