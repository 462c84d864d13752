"""Looks at the machines of the object store and changes them over SSH, with the program `thems-store` of their role."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from thems_jobs.core.roles.store import StoreNode
from thems_jobs.errors import StepFailed, Transient, expect, parsing_response

if TYPE_CHECKING:
    import subprocess

    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-store"
SHOW_S = 30.0
CHANGE_S = 180.0  # stopping all programs takes up to a minute
UNEXPECTED = 9  # its exit code when things are not as we expect


class StoreMachines:
    """The store's program on each machine."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def fetch_state(self, name: str, address: str) -> StoreNode:
        """Return a machine's part of the store. Raise Unreachable or EffectFailed if that cannot be found out."""
        told = self.run(name, address, "show", timeout_s=SHOW_S)
        with parsing_response(name, "thems-store show", StepFailed):
            return StoreNode(
                members=frozenset(expect(member, str) for member in expect(told["members"], list)),
                copies={volume: int(count) for volume, count in told["copies"].items()},
                **{flag: expect(told[flag], bool) for flag in ("joined", "ready", "leaving", "empty", "data")},
            )

    def start_metadata_backup(self, address: str) -> subprocess.Popen[bytes]:
        """Start copying the names of all objects to standard output."""
        return self._ssh.spawn(address, ["sudo", PROGRAM, "save-names"])

    def run(self, name: str, address: str, *arguments: str, given: str = "", timeout_s: float = CHANGE_S) -> Any:
        """Run `thems-store …` on a machine; return what it prints. All of its commands may be repeated.

        Raise Transient if things are not as expected, Unreachable or EffectFailed if it cannot be done.
        """
        code, told = self._ssh.run_json(name, address, ["sudo", PROGRAM, *arguments], given, timeout_s)
        if code == UNEXPECTED:
            raise Transient(name, f"{told['error']}.")
        if code:
            raise StepFailed(name, f"thems-store {arguments[0]} failed: {told['error']}.")
        return told
