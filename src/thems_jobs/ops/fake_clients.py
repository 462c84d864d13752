"""Fake clients for the simulated lab, which runs where real VMs cannot be created.

The Proxmox API is used as usual. Instead of SSH, these clients use a state file named after the VM's IP address, which
the lab creates when the VM starts. It holds the VM's role and, for a load balancer, its backend list.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from threading import Event
from typing import IO, Any

from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.keepalived import STATE_SCRIPT
from thems_jobs.clients.ssh import CommandResult, Ssh
from thems_jobs.errors import Transient, Unreachable

CONFIGURING_S = 1.5  # long enough to show in the progress output


class FakeMachines:
    """The state files of the running simulated VMs, by IP address."""

    def __init__(self, folder: Path, shared_address: str) -> None:
        self._folder, self._shared_address = folder, shared_address

    def read(self, address: str) -> dict[str, Any] | None:
        """Return a VM's state, or None if no VM has this address."""
        try:
            found: dict[str, Any] = json.loads((self._folder / address).read_text())
        except FileNotFoundError:
            return None
        return found

    def write(self, address: str, **changes: Any) -> None:
        """Update a VM's state. Raise Unreachable if no VM has this address."""
        known = self.read(address)
        if known is None:
            raise Unreachable(address, "no VM responds at this address.")
        new = self._folder / f".{address}"
        new.write_text(json.dumps(known | changes))
        new.rename(self._folder / address)

    def get_balancer_state(self, address: str) -> dict[str, Any]:
        """Return what `thems-balancer` would report on this VM."""
        table = (self.read(address) or {}).get("list", {})
        holders = [each.name for each in sorted(self._folder.glob("[0-9]*")) if self.has_role(each.name, "balancer")]
        return {
            "servers": {name: {**entry, **self._server(entry["address"])} for name, entry in table.items()},
            "list": table,
            "frontend": {"connections": 0, "requests": 0, "5xx": 0, "cut": 0},
            "generation": hashlib.sha256(json.dumps(table, sort_keys=True).encode()).hexdigest()[:12],
            "holds": [self._shared_address] if holders[:1] == [address] else [],
            "haproxy": "running",
        }

    def has_role(self, address: str, role: str) -> bool:
        """Return whether a VM is running and configured for the role."""
        return (self.read(address) or {}).get("role") == role

    def _server(self, address: str) -> dict[str, Any]:
        return {"state": "up" if self.read(address.partition(":")[0]) else "down", "connections": 0}


class FakeSsh(Ssh):
    """An SSH client that simulates responses without connecting."""

    def __init__(self, user: str, key_file: Path, run_dir: Path, states: FakeMachines) -> None:
        super().__init__(user, key_file, run_dir)
        self._states = states

    def is_reachable(self, address: str, connect_s: float = 0.0) -> bool:
        """Return whether a simulated VM has this address."""
        del connect_s
        return self._states.read(address) is not None

    def is_reachable_after_arp(self, address: str) -> bool:
        """Return the same as `is_reachable`; there is no ARP delay."""
        return self.is_reachable(address)

    def run(
        self, address: str, command: Sequence[str], stdin: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> CommandResult:
        """Simulate `thems-balancer`, and the query of keepalived's state. Any other command exits with 127."""
        del timeout_s
        if not self.is_reachable(address):
            raise Unreachable(address, "no VM responds at this address.")
        if STATE_SCRIPT in command:
            return CommandResult(0, "BACKUP", "")
        words = [Path(word).name for word in command if word != "sudo"]
        if words[0] != "thems-balancer" or not self._states.has_role(address, "balancer"):
            return CommandResult(127, "", f"{words[0]}: not available on a simulated VM")
        if words[1] == "apply" and isinstance(stdin, str):
            self._states.write(address, list=json.loads(stdin)["servers"])
        return CommandResult(0, json.dumps(self._states.get_balancer_state(address)), "")

    def run_unverified(self, address: str, command: Sequence[str], timeout_s: float = 30.0) -> CommandResult:
        """Simulate the installation of the guest agent, and otherwise `run`."""
        if "install-agent" not in command:
            return self.run(address, command, "", timeout_s)
        self._states.write(address, agent=True)
        return CommandResult(0, "", "")


class FakeAnsible(Ansible):
    """An Ansible client that only records each VM's role."""

    def __init__(self, ssh: Ssh, states: FakeMachines) -> None:
        super().__init__(ssh, None, 0.0)
        self._states, self._stop = states, Event()

    def cancel(self) -> None:
        """Cancel the simulated playbook run."""
        self._stop.set()

    def play(
        self, playbook: str, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any], long: bool = False
    ) -> dict[str, str]:
        """Wait briefly, then record the hosts' role. Return errors by host name."""
        del playbook, long
        if self._stop.wait(CONFIGURING_S):
            return dict.fromkeys(hosts, "cancelled")
        for address, _ in hosts.values():
            self._states.write(address, role=variables.get("thems_role", ""))
        return {}


class FakePages(WebCheck):
    """An HTTP check that passes on every configured VM and on the VIP."""

    def __init__(self, states: FakeMachines, shared_address: str) -> None:
        self._states, self._shared_address = states, shared_address

    def check(self, name: str, address: str, port: int, path: str, status: int = 200) -> float:
        """Raise Transient unless the address belongs to a configured VM or is the VIP."""
        del port, path, status
        if address != self._shared_address and not (self._states.read(address) or {}).get("role"):
            raise Transient(name, "no configured VM responds at this address.")
        return 0.0

    def warm(self, name: str, address: str, port: int, site: str = "") -> tuple[float, ...]:
        """Run the check once; there is no cache to warm."""
        del site
        return (self.check(name, address, port, "/"),)
