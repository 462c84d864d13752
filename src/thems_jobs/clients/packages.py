"""Debian packages on the VMs, managed over SSH through the `thems-packages` script of the base role.

Retry policy: a query that gets no response is repeated. The runner retries the changes, as steps.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from tenacity import Retrying, retry_if_exception_type, stop_after_attempt

from thems_jobs.core.machines.packages import Packages, TemplatePackages, Update
from thems_jobs.errors import Refused, StepFailed, Transient, Unreachable, parsing_response
from thems_jobs.results import parse_result
from thems_vm.common.errors import BUSY, PRECONDITION
from thems_vm.system.results import Comparison, PackageStatus, UpgradeReport

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-packages"
STATUS_S = 5.0  # for a report, which can do without the response; `show` usually takes 0.1 s
QUERY_S = 60.0  # for a job, whose template builds and APT updates keep the hosts busy
REFRESH_S = 180.0  # APT times out on an unresponsive repository within two minutes
UPGRADE_S = 1800.0  # enough for a large database server; the upgrade continues on the VM after a timeout
CHANGES, QUERY_ATTEMPTS = ("prepare", "upgrade", "revert"), 3


class MachinePackages:
    """Client for `thems-packages` on the VMs."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def show(self, name: str, address: str, timeout_s: float = QUERY_S) -> Packages:
        """Return a VM's installed packages and pending upgrades, without contacting a repository or locking."""
        with self._calling(name, address, "show", timeout_s) as result:
            return _packages(result)

    def refresh(self, name: str, address: str) -> Packages:
        """Update a VM's APT index, then `show`. Raise StepFailed if the repository is unreachable."""
        self._run(name, address, "refresh", REFRESH_S)
        return self.show(name, address)

    def template(self, name: str, address: str) -> TemplatePackages:
        """Return the package list of the template that a VM was cloned from or last upgraded to.

        Raise Refused if that template has no package list.
        """
        with self._calling(name, address, "template", QUERY_S) as result:
            return _list(result)

    def record(self, name: str, address: str, build: str) -> TemplatePackages:
        """Write and return the package list on a VM that is becoming the template `build`."""
        with self._calling(name, address, "record", QUERY_S) as result:
            return _list({**result, "build": build})

    def offer(self, name: str, address: str, newer: TemplatePackages) -> None:
        """Store a newer template's package list on a VM, for itself and its peers."""
        self._run(name, address, "offer", QUERY_S, newer.text)

    def offered(self, name: str, address: str) -> TemplatePackages:
        """Return the package list last offered to a VM. Raise Refused if there is none."""
        with self._calling(name, address, "offered", QUERY_S) as result:
            return _list(result)

    def list_downgrades(self, name: str, address: str, other: Packages) -> list[str]:
        """Return "PACKAGE VERSION instead of VERSION" for each package that is older on this VM than on the `other`."""
        with self._calling(name, address, "compare", QUERY_S, json.dumps({"installed": other.installed})) as result:
            return parse_result(Comparison, result).downgrades

    def prepare(self, name: str, address: str, wanted: TemplatePackages) -> None:
        """Download the packages for `upgrade`. Raise Refused if the VM cannot be upgraded to this list."""
        self._run(name, address, "prepare", UPGRADE_S, wanted.text)

    def upgrade(self, name: str, address: str, wanted: TemplatePackages) -> UpgradeReport:
        """Upgrade a VM to exactly a template's package versions. Do nothing if it already has them.

        Raise Refused if that is impossible (nothing is changed), or StepFailed if a package fails (call `revert`).
        """
        with self._calling(name, address, "upgrade", UPGRADE_S, wanted.text) as result:
            return parse_result(UpgradeReport, result)

    def revert(self, name: str, address: str) -> UpgradeReport:
        """Roll back a VM's last upgrade. Idempotent; raise the same errors as `upgrade`."""
        with self._calling(name, address, "revert", UPGRADE_S) as result:
            return parse_result(UpgradeReport, result)

    @contextmanager
    def _calling(self, name: str, address: str, command: str, timeout_s: float, stdin: str = "") -> Iterator[Any]:
        """Run a subcommand and yield its JSON. Raise StepFailed if the `with` block cannot parse it."""
        result = self._run(name, address, command, timeout_s, stdin)
        with parsing_response(name, f"thems-packages {command}", StepFailed):
            yield result

    def _run(self, name: str, address: str, command: str, timeout_s: float, stdin: str = "") -> dict[str, Any]:
        needs_root = command not in ("show", "template", "offered")
        root = ["sudo"] if needs_root else []
        attempts = stop_after_attempt(1 if command in CHANGES else QUERY_ATTEMPTS)
        retrying = Retrying(retry=retry_if_exception_type(Unreachable), stop=attempts, reraise=True)
        code, result = retrying(self._ssh.run_json, name, address, [*root, PROGRAM, command], stdin, timeout_s)
        if code == BUSY:
            raise Transient(name, f"{result['error']}.")
        if code == PRECONDITION:
            raise Refused("packages-unchanged", name, f"{result['error']}.")
        if code:
            raise StepFailed(name, f"{command} of its packages failed: {result['error']}.", "", "packages-failed")
        return result


def _list(result: dict[str, Any]) -> TemplatePackages:
    versions = {package: str(entry["version"]) for package, entry in result["packages"].items()}
    return TemplatePackages(str(result["release"]), versions, json.dumps(result), str(result.get("build", "")))


def _packages(result: dict[str, Any]) -> Packages:
    seen = parse_result(PackageStatus, result)
    pending = {
        name: Update(one.installed, one.version, one.security, one.since, one.version_since)
        for name, one in seen.pending.items()
    }
    return Packages(seen.release, seen.installed, tuple(seen.broken), pending, seen.refreshed_at)
