"""Clients for machines that the lab only pretends to have, because this computer cannot make any.

Proxmox's API is spoken to as always. Whoever logs in to a machine finds a note with its address as its name, which the
lab writes when the machine starts. It says what the machine was configured for, and a balancer's list of servers.
"""

import hashlib
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from threading import Event
from typing import IO, Any

from thems_jobs.clients.ansible import Ansible
from thems_jobs.clients.http_check import WebCheck
from thems_jobs.clients.ssh import CommandResult, Ssh
from thems_jobs.errors import Transient, Unreachable

CONFIGURING_S = 1.5  # long enough to be seen


class FakeMachines:
    """What there is to know of each machine that runs, by address."""

    def __init__(self, folder: Path, shared_address: str) -> None:
        self._folder, self._shared_address = folder, shared_address

    def read(self, address: str) -> dict[str, Any] | None:
        """Return a machine's note, or None if no machine answers there."""
        try:
            found: dict[str, Any] = json.loads((self._folder / address).read_text())
        except FileNotFoundError:
            return None
        return found

    def write(self, address: str, **changes: Any) -> None:
        """Change a machine's note. Raise Unreachable if there is none."""
        known = self.read(address)
        if known is None:
            raise Unreachable(address, "no machine answers there.")
        new = self._folder / f".{address}"
        new.write_text(json.dumps(known | changes))
        new.rename(self._folder / address)

    def get_balancer_state(self, address: str) -> dict[str, Any]:
        """Return what the program `thems-balancer` would show on a machine."""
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
        """True if a machine runs and was configured for the role."""
        return (self.read(address) or {}).get("role") == role

    def _server(self, address: str) -> dict[str, Any]:
        return {"state": "up" if self.read(address.partition(":")[0]) else "down", "connections": 0}


class FakeSsh(Ssh):
    """Answers for machines, without any connection."""

    def __init__(self, user: str, key_file: Path, run_dir: Path, notes: FakeMachines) -> None:
        super().__init__(user, key_file, run_dir)
        self._notes = notes

    def is_reachable(self, address: str, connect_s: float = 0.0) -> bool:
        """Return whether there is such a machine."""
        del connect_s
        return self._notes.read(address) is not None

    def is_reachable_after_arp(self, address: str) -> bool:
        """Return the same."""
        return self.is_reachable(address)

    def run(
        self, address: str, command: Sequence[str], stdin: str | IO[bytes] = "", timeout_s: float = 30.0
    ) -> CommandResult:
        """Answer as a balancer's list of servers does. Everything else is missing there."""
        del timeout_s
        if not self.is_reachable(address):
            raise Unreachable(address, "no machine answers there.")
        words = [Path(word).name for word in command if word != "sudo"]
        if words[0] != "thems-balancer" or not self._notes.has_role(address, "balancer"):
            return CommandResult(127, "", f"{words[0]}: this machine is only pretended")
        if words[1] == "apply" and isinstance(stdin, str):
            self._notes.write(address, list=json.loads(stdin)["servers"])
        return CommandResult(0, json.dumps(self._notes.get_balancer_state(address)), "")


class FakeAnsible(Ansible):
    """Notes what machines would be configured for."""

    def __init__(self, ssh: Ssh, notes: FakeMachines) -> None:
        super().__init__(ssh, None, 0.0)
        self._notes, self._stop = notes, Event()

    def cancel(self) -> None:
        """Wait no longer."""
        self._stop.set()

    def play(
        self, playbook: str, hosts: Mapping[str, tuple[str, str]], variables: Mapping[str, Any], long: bool = False
    ) -> dict[str, str]:
        """Let the time pass in which one could watch Ansible."""
        del playbook, long
        if self._stop.wait(CONFIGURING_S):
            return dict.fromkeys(hosts, "cancelled")
        for address, _ in hosts.values():
            self._notes.write(address, role=variables.get("thems_role", ""))
        return {}


class FakePages(WebCheck):
    """Finds pages wherever a machine was configured."""

    def __init__(self, notes: FakeMachines, shared_address: str) -> None:
        self._notes, self._shared_address = notes, shared_address

    def check(self, name: str, address: str, port: int, path: str, status: int = 200) -> float:
        """Raise Transient if no such machine was configured."""
        del port, path, status
        if address != self._shared_address and not (self._notes.read(address) or {}).get("role"):
            raise Transient(name, "no configured machine answers there.")
        return 0.0

    def warm(self, name: str, address: str, port: int, site: str = "") -> tuple[float, ...]:
        """Nothing gets any faster."""
        del site
        return (self.check(name, address, port, "/"),)
