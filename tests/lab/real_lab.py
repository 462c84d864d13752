"""A lab with real VMs, and test helpers for it."""

import itertools
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote

from tests.support.processes import running
from tests.support.sandbox import CHECKOUT
from tests.support.waiting import eventually
from thems_jobs.lab.client import RootClient
from thems_jobs.lab.errors import LabError
from thems_jobs.lab.hypervisor import HOST_KEY_PATH
from thems_jobs.lab.layout import LabLayout

BASE_VMID = 4999  # the template of these tests
COMMAND_S = 3600  # `up` with everything on, or the build of all Go programs, on two busy cores
# Shared with earlier runs, because building it takes a minute.
CACHE = Path(os.environ.get("THEMS_LAB_CACHE", CHECKOUT / ".cache" / "lab"))


def lab_command(*arguments: str | Path) -> list[str]:
    """Return the command line for this checkout's `thems-jobs lab ...`."""
    return [sys.executable, "-c", "from thems_jobs.lab.cli import app; app()", *map(str, arguments)]


def run_lab(*arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run `thems-jobs lab ...` and capture its output."""
    return subprocess.run(lab_command(*arguments), capture_output=True, text=True, check=False, timeout=COMMAND_S)


def relaying(netns: Path, listen: str, target: str) -> AbstractContextManager[None]:
    """Relay connections in a lab's network from a listening address of socat(1) to `target`, which is HOST:PORT."""
    return running("nsenter", f"--net={netns}", "socat", f"{listen},fork,reuseaddr,backlog=64", f"TCP:{target}")


@dataclass
class Machine:
    """A VM created by a test."""

    lab: "Lab"
    vmid: int
    name: str
    address: str

    @property
    def path(self) -> str:
        """Its path in the API."""
        return f"/nodes/pve1/qemu/{self.vmid}"

    def do(self, action: str, **params: str | int) -> None:
        """Run a power action (start, stop, shutdown ...) and wait for its task to succeed."""
        self.lab.client.await_task(self.lab.client.call("POST", f"{self.path}/status/{action}", **params))

    def boot(self) -> "Machine":
        """Start it and wait for its agent and its sshd."""
        self.do("start")
        return self.wait()

    def wait(self) -> "Machine":
        """Wait for its agent and its sshd."""
        eventually(self.agent_answers, f"no agent in {self.name}", within_s=60)
        eventually(lambda: self.ssh("true").returncode == 0, f"no ssh to {self.name}", within_s=60)
        return self

    def status(self) -> str:
        """Return running or stopped."""
        return str(self.lab.client.call("GET", f"{self.path}/status/current")["status"])

    def agent_answers(self) -> bool:
        """Ping the guest agent."""
        try:
            self.lab.client.call("POST", f"{self.path}/agent/ping")
        except LabError:
            return False
        return True

    def read(self, file: str) -> str:
        """Read a file through the guest agent."""
        return str(self.lab.client.call("GET", f"{self.path}/agent/file-read", file=file)["content"])

    def ssh(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command over SSH, with the host key from the guest agent. `lab ssh` does the same but starts slowly."""
        layout = self.lab.layout
        known_hosts = layout.directory / f"known-{self.vmid}"
        if not known_hosts.exists():
            known_hosts.write_text(f"{self.address} {' '.join(self.read(HOST_KEY_PATH).split()[:2])}\n")
        login = [
            "nsenter", f"--net={layout.netns}", "ssh", "-F", "none", "-i", str(layout.ssh_key),
            "-o", "StrictHostKeyChecking=yes", "-o", f"UserKnownHostsFile={known_hosts}", "-o", "ConnectTimeout=5",
            f"thems@{self.address}", command,
        ]  # fmt: skip
        return subprocess.run(login, capture_output=True, text=True, check=False, timeout=60)

    def says(self, command: str) -> str:
        """Run a command over SSH that must succeed and return its output."""
        done = self.ssh(command)
        assert done.returncode == 0, done.stderr
        return done.stdout.strip()

    def clone(self, name: str, *, full: bool = False) -> "Machine":
        """Clone it; the clone is not started."""
        return self.lab.clone(self.vmid, name, full=full)


@dataclass
class Lab:
    """A lab that is up."""

    layout: LabLayout
    client: RootClient
    numbers: Iterator[int] = field(default_factory=lambda: itertools.count(1))

    def create_base(self) -> None:
        """Create the template BASE_VMID from local:import/debian.qcow2."""
        config: dict[str, str | int] = {
            "vmid": BASE_VMID, "name": "base", "memory": 512, "cores": 1, "agent": 1, "ciupgrade": 0,
            "scsi0": "shared:0,import-from=local:import/debian.qcow2", "ide2": "shared:cloudinit",
            "net0": "virtio,bridge=vmbr0",
        }  # fmt: skip
        self.client.await_task(self.client.call("POST", "/nodes/pve1/qemu", **config))
        self.client.await_task(self.client.call("POST", f"/nodes/pve1/qemu/{BASE_VMID}/template"))

    def clone(self, source: int, name: str, *, full: bool = False, node: str = "pve1", address: str = "") -> Machine:
        """Clone a VM of a node under a new id, on pve1. By default, it gets a new address outside all tiers."""
        number = next(self.numbers)
        machine = Machine(self, 5000 + number, name, address or f"10.77.9.{number}")
        upid = self.client.call(
            "POST", f"/nodes/{node}/qemu/{source}/clone", newid=machine.vmid, name=name, full=int(full), target="pve1"
        )
        self.client.await_task(upid)
        key = quote(subprocess.check_output(["ssh-keygen", "-yf", self.layout.ssh_key]).strip(), safe="")
        ipconfig = f"ip={machine.address}/16,gw=10.77.0.1"
        self.client.call("PUT", f"{machine.path}/config", ipconfig0=ipconfig, ciuser="thems", sshkeys=key)
        return machine

    def remove(self, machine: Machine) -> None:
        """Destroy a VM, running or not. Proxmox locks a just restarted VM for half a minute."""
        eventually(lambda: self._stopped(machine), f"{machine.name} stays locked", within_s=60)
        self.client.await_task(self.client.call("DELETE", f"{machine.path}?purge=1"))

    @staticmethod
    def _stopped(machine: Machine) -> bool:
        try:
            machine.do("stop")
        except LabError as error:
            if "got timeout" in str(error):
                return False
            raise
        return True


def connect(layout: LabLayout) -> RootClient:
    """Log in to the API of a lab."""
    return RootClient(layout, layout.endpoint.read_text().strip())


@contextmanager
def start_lab(directory: Path, *options: str | Path) -> Iterator[LabLayout]:
    """Run `lab up`, and `lab down` after use. That includes a `lab up` that was killed: the lab outlives it."""
    try:
        up = run_lab("up", "--dir", directory, "--cache", CACHE, *options)
        assert up.returncode == 0, up.stderr
        yield LabLayout(directory)
    finally:
        down = run_lab("down", "--dir", directory)
        assert down.returncode == 0, down.stderr


@contextmanager
def a_lab(directory: Path, *options: str) -> Iterator[Lab]:
    """Bring up a lab with the template BASE_VMID, and take it down after use."""
    with start_lab(directory, *options) as layout:
        lab = Lab(layout, connect(layout))
        try:
            lab.create_base()
            yield lab
        finally:
            for file in layout.directory.glob("known-*"):
                file.unlink()


@dataclass
class NewMachine:
    """A factory that clones VMs and remembers them for removal."""

    lab: Lab
    machines: list[Machine] = field(default_factory=list)

    def __call__(self, name: str, source: int = BASE_VMID, *, full: bool = False) -> Machine:
        """Return a new clone, not started."""
        machine = self.lab.clone(source, name, full=full)
        self.machines.append(machine)
        return machine
