"""Fault injection: the active faults, and a client for the API's control socket.

The socket reads one JSON object per line and replies with one. `do` names the command; api/control.py lists them.
"""

import json
import re
import socket
import threading
from collections import deque
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

# What a degraded node can lose while its VMs keep running: statistics (pvestatd is stopped), storage (every access to
# it hangs, starting with pvestatd), its API, or the cluster network.
Lost = Literal["statistics", "storage", "api", "cluster"]


@dataclass(frozen=True)
class CloneFault:
    """A fault for one clone task: it fails with `text`, takes `seconds` longer, hangs, or loses its worker."""

    kind: Literal["fail", "slow", "hang", "lost"]
    text: str = "clone failed: copy failed: got signal 9"
    seconds: float = 0.0


@dataclass(frozen=True)
class AnswerFault:
    """A fault for one request: its response is lost or delayed. `executed`: whether the request takes effect."""

    method: str  # regular expression
    path: str  # regular expression, searched in the path below /api2/json
    status: int
    text: str
    executed: bool
    delay_s: float = 0.0


class Faults:
    """The active faults. The take_* methods consume a fault, so a one-time fault happens exactly once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self.clear()

    def clear(self) -> None:
        """Clear all faults."""
        self._clones: deque[CloneFault] = deque()
        self._answers: deque[AnswerFault] = deque()
        self._next_boots = 0
        self.dead_boots: set[str] = set()  # VMIDs or names
        self.silent_agents: set[str] = set()
        self.offline_nodes: set[str] = set()
        self.half_there: dict[str, set[Lost]] = {}  # by node
        self.quorum_lost = False

    def arm_clones(self, fault: CloneFault, times: int) -> None:
        """Apply the fault to the next `times` clones."""
        with self._lock:
            self._clones.extend([fault] * times)

    def arm_answers(self, fault: AnswerFault, times: int) -> None:
        """Apply the fault to the next `times` matching requests."""
        with self._lock:
            self._answers.extend([fault] * times)

    def arm_boots(self, times: int) -> None:
        """Prevent the next `times` VMs that are started from booting."""
        with self._lock:
            self._next_boots += times

    def take_clone(self) -> CloneFault | None:
        """Consume and return the next clone fault, or None."""
        with self._lock:
            return self._clones.popleft() if self._clones else None

    def take_answer(self, method: str, path: str) -> AnswerFault | None:
        """Consume and return the first fault that matches this request, or None."""
        with self._lock:
            for fault in self._answers:
                if re.fullmatch(fault.method, method) and re.search(fault.path, path):
                    self._answers.remove(fault)
                    return fault
        return None

    def take_boot_fault(self, vmid: int, name: str) -> bool:
        """Return whether a fault prevents this VM from booting. A one-time fault is consumed."""
        with self._lock:
            if {str(vmid), name} & self.dead_boots:
                return True
            if self._next_boots > 0:
                self._next_boots -= 1
                return True
            return False

    def is_silent(self, vmid: int, name: str) -> bool:
        """Return whether a fault makes this VM's guest agent unresponsive."""
        return bool({str(vmid), name} & self.silent_agents)

    def has_lost(self, node: str, *what: Lost) -> bool:
        """Return whether the node is offline or has lost any of these."""
        return node in self.offline_nodes or not self.half_there.get(node, set()).isdisjoint(what)

    def list_armed(self) -> dict[str, Any]:
        """Return the active faults by kind, as the control socket reports them."""
        with self._lock:
            return {
                "clones": [fault.kind for fault in self._clones],
                "answers": [f"{fault.method} {fault.path} {fault.status}" for fault in self._answers],
                "next_boots": self._next_boots,
                "dead_boots": sorted(self.dead_boots),
                "silent_agents": sorted(self.silent_agents),
                "offline_nodes": sorted(self.offline_nodes),
                "half_there": {node: sorted(lost) for node, lost in self.half_there.items() if lost},
                "quorum_lost": self.quorum_lost,
            }


def send_control_command(control: Path, command: dict[str, Any], timeout_s: float = 30.0) -> dict[str, Any]:
    """Send a command to the control socket and return the response. Raise ValueError if that has an `error`."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout_s)
        connection.connect(str(control))
        connection.sendall(json.dumps(command).encode() + b"\n")
        response: dict[str, Any] = json.loads(connection.makefile().readline())
    if "error" in response:
        raise ValueError(response["error"])
    return response
