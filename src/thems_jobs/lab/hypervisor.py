"""The hypervisor interface of the lab's API, and a fake implementation for tests without VMs."""

import base64
import os
import struct
import threading
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

HOST_KEY_PATH = "/etc/ssh/ssh_host_ed25519_key.pub"
NO_AGENT = "/no-agent"  # a file on a fake disk that has no guest agent


@dataclass(frozen=True)
class GuestSpec:
    """The settings of a guest: hardware and cloud-init options from the VM's configuration."""

    vmid: int
    name: str  # hostname
    cores: int
    memory_mib: int
    addresses: tuple[str, ...]  # CIDR per NIC, e.g. ("10.77.1.11/16",)
    gateway: str | None
    mac: str
    seed: Mapping[str, str]  # the files of its cloud-init drive (NoCloud) by name; empty without a drive
    disk_bytes: int = 0  # the size of its boot disk


class GuestError(Exception):
    """A failed guest or disk operation. The text imitates a real hypervisor's."""


class Hypervisor(Protocol):
    """A backend that runs guests. Methods may be called concurrently from any thread, even for the same VMID."""

    def create_disk(self, disk: Path, source: Path | None, *, linked: bool) -> None:
        """Create the directory `disk`: empty, a copy of `source`, or an overlay that leaves `source` unchanged."""

    def delete_disk(self, disk: Path) -> None:
        """Delete the disk if it exists."""

    def remove_agent(self, disk: Path) -> None:
        """Remove the guest agent from a new disk. It responds again once its package is installed in the guest."""

    def start(self, spec: GuestSpec, disk: Path) -> None:
        """Start the guest and wait for its init process. Raise GuestError if it does not start."""

    def kill(self, vmid: int) -> None:
        """Power off hard. Idempotent."""

    def shutdown(self, vmid: int) -> None:
        """Request a clean shutdown without waiting for it."""

    def is_running(self, vmid: int) -> bool:
        """Return whether the guest is powered on."""

    def ping_agent(self, vmid: int) -> bool:
        """Return whether the guest agent responds, that is, whether the guest has booted far enough to run commands."""

    def exec_in_guest(self, vmid: int, argv: list[str], input_data: bytes) -> tuple[int, bytes, bytes]:
        """Run argv in the guest; return exit code, stdout, stderr. Raise GuestError if argv[0] is missing."""

    def read_guest_file(self, vmid: int, path: str) -> bytes:
        """Return the content of a guest file. Raise GuestError if it cannot be read."""

    def write_guest_file(self, vmid: int, path: str, content: bytes) -> None:
        """Write a guest file. Raise GuestError on failure."""

    def list_guest_interfaces(self, vmid: int) -> list[dict[str, object]]:
        """Return the interfaces in the format of the guest agent's guest-network-get-interfaces."""

    def cut_network(self, vmid: int, cut: bool) -> None:
        """Disconnect the guest from the network, or reconnect it."""

    def freeze(self, vmid: int, frozen: bool) -> None:
        """Freeze or resume the guest."""

    def get_memory_used(self, vmid: int) -> int:
        """Return the guest's memory use in bytes; 0 if it is off."""


@dataclass
class _FakeGuest:
    spec: GuestSpec
    disk: Path
    ready_at: float  # time.monotonic()
    frozen: bool = False
    cut: bool = False


@dataclass
class FakeHypervisor:
    """An in-memory hypervisor. Guests "boot" after `boot_delay_s` and get a generated SSH host key."""

    boot_delay_s: float = 0.0
    shutdown_delay_s: float = 0.0
    _guests: dict[int, _FakeGuest] = field(default_factory=dict)
    _files: dict[Path, dict[str, bytes]] = field(default_factory=dict)  # by disk
    _lock: threading.RLock = field(default_factory=threading.RLock)

    def create_disk(self, disk: Path, source: Path | None, *, linked: bool) -> None:
        """Create a disk with the source's files, except its host key. `linked` is ignored."""
        del linked
        if source is not None and not source.exists():
            raise GuestError(f"volume '{source}' does not exist")
        disk.mkdir(parents=True)
        with self._lock:
            copied = dict(self._files.get(source, {})) if source else {}
            copied.pop(HOST_KEY_PATH, None)
            self._files[disk] = copied

    def delete_disk(self, disk: Path) -> None:
        """Remove the directory."""
        if disk.is_dir():
            disk.rmdir()
        with self._lock:
            self._files.pop(disk, None)

    def remove_agent(self, disk: Path) -> None:
        """Mark the disk, and later clones of it, as having no guest agent."""
        self._files[disk][NO_AGENT] = b""

    def install_agent(self, vmid: int) -> None:
        """Simulate the installation of the agent's package in a running guest."""
        self._files[self._guests[vmid].disk].pop(NO_AGENT, None)

    def start(self, spec: GuestSpec, disk: Path) -> None:
        """Record the guest as running, and generate a host key if the disk has none."""
        with self._lock:
            files = self._files.setdefault(disk, {})
            files.setdefault(HOST_KEY_PATH, _new_host_key(spec.name))
            files["/etc/hostname"] = f"{spec.name}\n".encode()
            self._guests[spec.vmid] = _FakeGuest(spec, disk, time.monotonic() + self.boot_delay_s)

    def kill(self, vmid: int) -> None:
        """Record the guest as stopped."""
        with self._lock:
            self._guests.pop(vmid, None)

    def shutdown(self, vmid: int) -> None:
        """Power off after shutdown_delay_s, unless frozen."""
        guest = self._guests.get(vmid)

        def power_off() -> None:
            with self._lock:
                if guest is not None and self._guests.get(vmid) is guest and not guest.frozen:
                    del self._guests[vmid]

        timer = threading.Timer(self.shutdown_delay_s, power_off)
        timer.daemon = True
        timer.start()

    def is_running(self, vmid: int) -> bool:
        """Return whether the guest was started and has not been powered off."""
        return vmid in self._guests

    def ping_agent(self, vmid: int) -> bool:
        """Return whether `boot_delay_s` has passed, and the guest has an agent and is not frozen."""
        guest = self._guests.get(vmid)
        if guest is None or NO_AGENT in self._files.get(guest.disk, {}):
            return False
        return not guest.frozen and time.monotonic() >= guest.ready_at

    def exec_in_guest(self, vmid: int, argv: list[str], input_data: bytes) -> tuple[int, bytes, bytes]:
        """Simulate true, false, cat (echoes its input), hostname and sh (does nothing). Raise GuestError for others."""
        guest = self._require_agent(vmid)
        match argv[0].rsplit("/", 1)[-1]:
            case "true" | "sh":
                return 0, b"", b""
            case "false":
                return 1, b"", b""
            case "cat":
                return 0, input_data, b""
            case "hostname":
                return 0, f"{guest.spec.name}\n".encode(), b""
        raise GuestError(f"Failed to execute child process “{argv[0]}” (No such file or directory)")

    def read_guest_file(self, vmid: int, path: str) -> bytes:
        """Return a file that was written earlier, the host key or /etc/hostname."""
        guest = self._require_agent(vmid)
        content = self._files[guest.disk].get(path)
        if content is None:
            raise GuestError(f"failed to open file '{path}' (mode: 'r'): No such file or directory")
        return content

    def write_guest_file(self, vmid: int, path: str, content: bytes) -> None:
        """Store the file with the guest's disk."""
        self._files[self._require_agent(vmid).disk][path] = content

    def list_guest_interfaces(self, vmid: int) -> list[dict[str, object]]:
        """Return lo and one interface per address."""
        spec = self._require_agent(vmid).spec
        interfaces = [_interface("lo", "00:00:00:00:00:00", "127.0.0.1/8")]
        interfaces += [_interface(f"eth{n}", spec.mac.lower(), cidr) for n, cidr in enumerate(spec.addresses)]
        return interfaces

    def cut_network(self, vmid: int, cut: bool) -> None:
        """Record whether the guest is disconnected."""
        self._guests[vmid].cut = cut

    def freeze(self, vmid: int, frozen: bool) -> None:
        """Freeze or resume the guest. A frozen guest counts as running but does not respond."""
        self._guests[vmid].frozen = frozen

    def get_memory_used(self, vmid: int) -> int:
        """Return half of the guest's memory in bytes; 0 if it is off."""
        guest = self._guests.get(vmid)
        return guest.spec.memory_mib * 1024 * 1024 // 2 if guest else 0

    def get_spec(self, vmid: int) -> GuestSpec:
        """Return the settings that a running guest was started with."""
        return self._guests[vmid].spec

    def _require_agent(self, vmid: int) -> _FakeGuest:
        guest = self._guests.get(vmid)
        if guest is None or not self.ping_agent(vmid):
            raise GuestError("QEMU guest agent is not running")
        return guest


def _new_host_key(name: str) -> bytes:
    blob = struct.pack(">I", 11) + b"ssh-ed25519" + struct.pack(">I", 32) + os.urandom(32)
    return b"ssh-ed25519 " + base64.b64encode(blob) + f" root@{name}\n".encode()


def _interface(name: str, mac: str, cidr: str) -> dict[str, object]:
    address, _, prefix = cidr.partition("/")
    return {
        "name": name,
        "hardware-address": mac,
        "ip-addresses": [{"ip-address": address, "ip-address-type": "ipv4", "prefix": int(prefix)}],
        "statistics": {"rx-bytes": 0, "tx-bytes": 0, "rx-packets": 0, "tx-packets": 0},
    }
