"""Object storage nodes, managed over SSH through the `thems-store` script of the store role."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from thems_jobs.core.roles.store import StoreNode
from thems_jobs.errors import StepFailed, Transient, parsing_response
from thems_jobs.results import parse_result
from thems_vm.common.errors import PRECONDITION
from thems_vm.store.results import MinioStatus, SeaweedStatus

if TYPE_CHECKING:
    import subprocess

    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-store"
SHOW_S = 30.0
CHANGE_S = 180.0  # stopping all services takes up to a minute
# Sent, not installed, so that it works on VMs with an older configuration. It overwrites one file outside the buckets.
# The long name makes its metadata as large as an upload's.
FILER_TEST_SCRIPT = """
folder=$(mktemp -d) name=$(printf %0200d 0) url=http://$1:8888/thems-smoke-test
trap 'rm -r "$folder"' EXIT
cd /var/lib/thems-store && head -c 65536 /dev/urandom > "$folder/$name"
timeout 25 weed filer.copy "$folder/$name" "$url/" 2>&1 | sed "s/$name/FILE/g"
timeout 10 weed filer.cat "$url/$name" | cmp --silent - "$folder/$name"
"""


class StoreMachines:
    """Client for `thems-store` on the storage nodes."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def fetch_state(self, name: str, address: str, generation: str = "", ca: str = "") -> StoreNode:
        """Return a storage node's state. Raise Unreachable or StepFailed if the query fails.

        `generation` and `ca` (PEM) are what a MinIO node should run with.
        """
        result = self.run(name, address, "show", timeout_s=SHOW_S)
        with parsing_response(name, "thems-store show", StepFailed):
            if result.get("flavour") == MinioStatus.flavour:
                minio = parse_result(MinioStatus, result)
                return StoreNode(
                    joined=minio.joined, ready=minio.ready, flavour="minio", healed=minio.healed, problem=minio.problem,
                    outdated=minio.generation not in ("", generation),
                    old_ca="" if minio.ca.strip() == ca.strip() else minio.ca,
                )  # fmt: skip
            node = parse_result(SeaweedStatus, result)
            return StoreNode(
                joined=node.joined, ready=node.ready, members=frozenset(node.members), copies=node.copies,
                leaving=node.leaving, empty=node.empty, data=node.data, leader=node.leader,
            )  # fmt: skip

    def check_filer(self, name: str, address: str) -> None:
        """Write and read a file through a SeaweedFS node's own filer. Raise Transient or Unreachable on failure."""
        done = self._ssh.run(address, ["sudo", "sh", "-c", FILER_TEST_SCRIPT, "filer-test", address], "", 2 * SHOW_S)
        if done.code:
            said = " ".join((done.output or done.error).split())[:300]
            raise Transient(name, f"its filer does not store a file: {said or 'no response'}.")

    def start_metadata_backup(self, address: str) -> subprocess.Popen[bytes]:
        """Start streaming a backup of all object metadata to standard output."""
        return self._ssh.spawn(address, ["sudo", PROGRAM, "save-names"])

    def run(self, name: str, address: str, *arguments: str, given: str = "", timeout_s: float = CHANGE_S) -> Any:
        """Run `thems-store …` on a node and return its JSON output. All subcommands are idempotent.

        Raise Transient if the node is in an unexpected state, and Unreachable or StepFailed on other failures.
        """
        code, result = self._ssh.run_json(name, address, ["sudo", PROGRAM, *arguments], given, timeout_s)
        if code == PRECONDITION:
            raise Transient(name, f"{result['error']}.")
        if code:
            raise StepFailed(name, f"thems-store {arguments[0]} failed: {result['error']}.")
        return result
