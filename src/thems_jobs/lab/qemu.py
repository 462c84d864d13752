"""VMs with their own kernel: QEMU with the devices that thems-jobs asks Proxmox for, and the real guest agent.

Sources: the QEMU Guest Agent Protocol Reference; qemu-server's `config_to_command`.
"""

import base64
import json
import os
import re
import secrets
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from thems_jobs.lab import network
from thems_jobs.lab.cloud_image import DISK
from thems_jobs.lab.guest_agent import NOT_RUNNING
from thems_jobs.lab.hypervisor import GuestError, GuestSpec, Hypervisor

PING_S, AGENT_S, POLL_S = 3.0, 30.0, 0.2  # the first is Proxmox's


@dataclass
class _Guest:
    process: "subprocess.Popen[str]"
    agent: Path  # its socket, which takes one client at a time
    lock: threading.Lock = field(default_factory=threading.Lock)


class QemuHypervisor:
    """The `Hypervisor` methods for disks that contain DISK. It writes each guest's serial console to `logs`."""

    def __init__(self, logs: Path, scratch: Path = Path("/run/lab")) -> None:
        self._logs, self._scratch = logs, scratch
        self._guests: dict[int, _Guest] = {}

    def create_disk(self, disk: Path, source: Path, *, linked: bool) -> None:
        """Create a linked clone, or a full clone that shares only the base image."""
        disk.mkdir(parents=True)
        if linked or source.is_symlink():
            _run("qemu-img", "create", "-f", "qcow2", "-F", "qcow2", "-b", (source / DISK).resolve(), disk / DISK)
        else:
            shutil.copyfile(source / DISK, disk / DISK)

    def start(self, spec: GuestSpec, disk: Path) -> None:
        """Power the guest on, with a new cloud-init drive. Only its first network interface exists."""
        folder = self._scratch / f"{spec.vmid}.qemu"
        shutil.rmtree(folder, ignore_errors=True)
        (folder / "seed").mkdir(parents=True)
        for name, text in spec.seed.items():
            (folder / "seed" / name).write_text(text)
        _run("genisoimage", "-R", "-V", "cidata", "-o", folder / "seed.iso", folder / "seed")
        _run("qemu-img", "resize", disk / DISK, str(spec.disk_bytes))
        command = [
            "qemu-system-x86_64", "-nodefaults", "-display", "none", "-monitor", "stdio", "-accel", _choose_accel(),
            "-smp", str(spec.cores), "-m", str(spec.memory_mib),
            "-chardev", f"file,id=log,append=on,path={self._logs}/console-{spec.vmid}.log", "-serial", "chardev:log",
            "-drive", f"file={disk / DISK},if=none,id=scsi0,discard=on",
            "-device", "virtio-scsi-pci", "-device", "scsi-hd,drive=scsi0,bootindex=1",
            "-drive", f"file={folder}/seed.iso,if=ide,index=2,media=cdrom",
            "-netdev", f"tap,id=net0,ifname={network.plug_tap(spec.vmid)},script=no,downscript=no",
            "-device", f"virtio-net-pci,netdev=net0,mac={spec.mac}",
            "-chardev", f"socket,id=qga0,path={folder}/agent,server=on,wait=off",
            "-device", "virtio-serial", "-device", "virtserialport,chardev=qga0,name=org.qemu.guest_agent.0",
        ]  # fmt: skip
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True, bufsize=1)
        self._guests[spec.vmid] = _Guest(process, folder / "agent")
        with suppress(subprocess.TimeoutExpired):
            raise GuestError(f"QEMU exited with {process.wait(1)}; see the supervisor's log")

    def kill(self, vmid: int) -> None:
        """Cut the power. The guest's page cache is lost."""
        self._guests[vmid].process.kill()
        self._guests[vmid].process.wait()

    def shutdown(self, vmid: int) -> None:
        """Press the power button."""
        self._tell_monitor(vmid, "system_powerdown")

    def cut_network(self, vmid: int, cut: bool) -> None:
        """Disconnect the guest from the network, or reconnect it."""
        self._tell_monitor(vmid, f"set_link net0 {'off' if cut else 'on'}")

    def freeze(self, vmid: int, frozen: bool) -> None:
        """Pause or resume the guest."""
        self._tell_monitor(vmid, "stop" if frozen else "cont")

    def is_running(self, vmid: int) -> bool:
        """Return whether the guest is powered on."""
        return vmid in self._guests and self._guests[vmid].process.poll() is None

    def get_memory_used(self, vmid: int) -> int:
        """Return QEMU's resident memory in bytes; 0 if the guest is off."""
        with suppress(OSError, KeyError):
            pages = Path(f"/proc/{self._guests[vmid].process.pid}/statm").read_text().split()[1]
            return int(pages) * os.sysconf("SC_PAGE_SIZE")
        return 0

    def ping_agent(self, vmid: int) -> bool:
        """Return whether the guest agent responds."""
        with suppress(GuestError):
            return bool(self._ask(vmid, "guest-ping") == {})
        return False

    def list_guest_interfaces(self, vmid: int) -> list[dict[str, object]]:
        """Return the result of guest-network-get-interfaces."""
        return list(self._ask(vmid, "guest-network-get-interfaces"))

    def exec_in_guest(self, vmid: int, argv: list[str], input_data: bytes) -> tuple[int, bytes, bytes]:
        """Run argv in the guest; return exit code, stdout, stderr. Raise GuestError if argv[0] is missing."""
        given = {"input-data": base64.b64encode(input_data).decode()} if input_data else {}
        started = self._ask(vmid, "guest-exec", path=argv[0], arg=argv[1:], **{"capture-output": True}, **given)
        while not (status := self._ask(vmid, "guest-exec-status", **started))["exited"]:
            time.sleep(POLL_S)
        output, errors = (base64.b64decode(status.get(key, "")) for key in ("out-data", "err-data"))
        return status.get("exitcode", 128 + status.get("signal", 0)), output, errors

    def read_guest_file(self, vmid: int, path: str) -> bytes:
        """Return the first MiB of a guest file. Raise GuestError if it cannot be read."""
        return base64.b64decode(self._use_file(vmid, path, "r", "guest-file-read", count=1 << 20)["buf-b64"])

    def write_guest_file(self, vmid: int, path: str, content: bytes) -> None:
        """Write a guest file. Raise GuestError on failure."""
        self._use_file(vmid, path, "wb", "guest-file-write", **{"buf-b64": base64.b64encode(content).decode()})

    def _use_file(self, vmid: int, path: str, mode: str, command: str, **arguments: object) -> Any:
        handle = self._ask(vmid, "guest-file-open", path=path, mode=mode)
        try:
            return self._ask(vmid, command, handle=handle, **arguments)
        finally:
            self._ask(vmid, "guest-file-close", handle=handle)

    def _tell_monitor(self, vmid: int, command: str) -> None:
        if monitor := self._guests[vmid].process.stdin:
            with suppress(BrokenPipeError):  # it is off
                monitor.write(f"{command}\n")

    def _ask(self, vmid: int, command: str, /, **arguments: object) -> Any:
        """Return the guest agent's result. guest-sync first skips the responses that earlier clients left."""
        guest, token = self._guests[vmid], secrets.randbits(31)
        try:
            with guest.lock, socket.socket(socket.AF_UNIX) as agent, agent.makefile("rb") as lines:
                agent.settimeout(PING_S)
                agent.connect(str(guest.agent))
                agent.sendall(json.dumps({"execute": "guest-sync", "arguments": {"id": token}}).encode() + b"\n")
                next(line for line in lines if str(token).encode() in line)
                agent.settimeout(AGENT_S)
                agent.sendall(json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n")
                response = json.loads(next(lines))
        except (OSError, StopIteration):
            raise GuestError(NOT_RUNNING) from None
        if "error" in response:
            raise GuestError(response["error"]["desc"])
        return response["return"]


class MixedHypervisor:
    """A `Hypervisor` that runs the guests of the cloud image under QEMU, and all others as containers."""

    def __init__(self, containers: Hypervisor, qemu: QemuHypervisor) -> None:
        self._containers, self._qemu = containers, qemu
        self._started_by: dict[int, Any] = {}
        self.delete_disk, self.remove_agent = containers.delete_disk, containers.remove_agent

    def create_disk(self, disk: Path, source: Path | None, *, linked: bool) -> None:
        """Create a disk of the source's kind."""
        self._choose(source).create_disk(disk, source, linked=linked)

    def start(self, spec: GuestSpec, disk: Path) -> None:
        """Start the guest with the hypervisor for its disk."""
        self._started_by[spec.vmid] = self._choose(disk)
        self._started_by[spec.vmid].start(spec, disk)

    def __getattr__(self, name: str) -> Callable[..., Any]:
        """Return one of the methods that take a VMID first."""
        return lambda vmid, *more: getattr(self._started_by.get(vmid, self._containers), name)(vmid, *more)

    def _choose(self, disk: Path | None) -> Any:
        return self._qemu if disk and (disk / DISK).exists() else self._containers


def _choose_accel() -> str:
    """Some nested VMs have /dev/kvm, but a CPU without virtualization extensions."""
    has_extensions = re.search(r"\b(vmx|svm)\b", Path("/proc/cpuinfo").read_text())
    return "kvm" if has_extensions and os.access("/dev/kvm", os.R_OK | os.W_OK) else "tcg"


def _run(*command: str | Path) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise GuestError(f"{command[0]}: {done.stderr.strip()}")
