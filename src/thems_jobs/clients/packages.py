"""The machines' Debian packages, over SSH, through the program `thems-packages` that the base role installs."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from thems_jobs import resources
from thems_jobs.core.machines.packages import Packages, TemplatePackages, Update, UpgradeResult
from thems_jobs.errors import Refused, StepFailed, Transient, expect, parsing_response

if TYPE_CHECKING:
    from thems_jobs.clients.ssh import Ssh

PROGRAM = "/usr/local/sbin/thems-packages"
SHOW_S = 5.0  # it takes a tenth of a second
RECORD_S = 60.0  # it asks apt where all packages come from
REFRESH_S = 180.0  # apt gives up on a silent archive within two minutes
UPGRADE_S = 1800.0  # enough for a large database server; the machine carries on even if nobody waits for it
BUSY = 10  # its exit code while another one is at work
IMPOSSIBLE = 9  # its exit code if it could not do it and changed nothing


class MachinePackages:
    """The package program of each machine."""

    def __init__(self, ssh: Ssh) -> None:
        self._ssh = ssh

    def show(self, name: str, address: str) -> Packages:
        """Return a machine's packages and the upgrades it knows about, without asking an archive or taking a lock."""
        with self._calling(name, address, "show", SHOW_S) as told:
            return _packages(told)

    def refresh(self, name: str, address: str) -> Packages:
        """Have a machine ask its archive now, then `show`. Raise EffectFailed if the archive does not answer."""
        self._run(name, address, "refresh", REFRESH_S)
        return self.show(name, address)

    def template(self, name: str, address: str) -> TemplatePackages:
        """Return the packages of the template that a machine was cloned from, or upgraded to since.

        Raise Refused if that template was made without a list.
        """
        with self._calling(name, address, "template", SHOW_S) as told:
            return _list(told)

    def record(self, name: str, address: str, build: str) -> TemplatePackages:
        """Write the list on a machine that is becoming the template `build`, and return it."""
        with self._calling(name, address, "record", RECORD_S) as told:
            return _list({**told, "build": build})

    def offer(self, name: str, address: str, newer: TemplatePackages) -> None:
        """Have a machine keep the list of a newer template, for itself and its peers.

        It gets the current program first: its own may be from a version before there were such lists.
        """
        program = resources.find_resource("ansible", "roles", "base", "files", "thems-packages").read_text()
        answer = self._ssh.run(address, ["sudo", "install", "-m", "755", "/dev/stdin", PROGRAM], program, SHOW_S)
        if answer.code:
            raise StepFailed(name, f"{PROGRAM} cannot be replaced: {answer.error.strip()}")
        self._run(name, address, "offer", SHOW_S, newer.text)

    def offered(self, name: str, address: str) -> TemplatePackages:
        """Return the list that was offered to a machine last. Raise Refused if there is none."""
        with self._calling(name, address, "offered", SHOW_S) as told:
            return _list(told)

    def prepare(self, name: str, address: str, wanted: TemplatePackages) -> None:
        """Have a machine download what `upgrade` will need. Raise Refused if it cannot be upgraded to this list."""
        self._run(name, address, "prepare", UPGRADE_S, wanted.text)

    def upgrade(self, name: str, address: str, wanted: TemplatePackages) -> UpgradeResult:
        """Bring a machine to exactly the packages of a template; do nothing if it has them already.

        Raise Refused if that is not possible and nothing was changed, EffectFailed if a package failed: then `revert`
        it.
        """
        with self._calling(name, address, "upgrade", UPGRADE_S, wanted.text) as told:
            return _upgraded(told)

    def revert(self, name: str, address: str) -> UpgradeResult:
        """Undo a machine's last upgrade; repeating this does nothing more. Raise the same errors as `upgrade`."""
        with self._calling(name, address, "revert", UPGRADE_S) as told:
            return _upgraded(told)

    @contextmanager
    def _calling(self, name: str, address: str, command: str, timeout_s: float, given: str = "") -> Iterator[Any]:
        """Run a command and yield its JSON. If the block cannot parse that, raise EffectFailed."""
        told = self._run(name, address, command, timeout_s, given)
        with parsing_response(name, f"thems-packages {command}", StepFailed):
            yield told

    def _run(self, name: str, address: str, command: str, timeout_s: float, given: str = "") -> dict[str, Any]:
        needs_root = command not in ("show", "template", "offered")
        root = ["sudo"] if needs_root else []
        code, told = self._ssh.run_json(name, address, [*root, PROGRAM, command], given, timeout_s)
        if code == BUSY:
            raise Transient(name, f"{told['error']}.")
        if code == IMPOSSIBLE:
            raise Refused("packages-unchanged", name, f"{told['error']}.")
        if code:
            raise StepFailed(name, f"{command} of its packages failed: {told['error']}.", "", "packages-failed")
        return told


def _list(told: dict[str, Any]) -> TemplatePackages:
    versions = {package: str(entry["version"]) for package, entry in told["packages"].items()}
    return TemplatePackages(str(told["release"]), versions, json.dumps(told), str(told.get("build", "")))


def _packages(told: dict[str, Any]) -> Packages:
    installed = {name: expect(version, str) for name, version in told["installed"].items()}
    pending = {name: _parse_update(entry) for name, entry in told["pending"].items()}
    broken = tuple(expect(told["broken"], list))
    return Packages(expect(told["release"], str), installed, broken, pending, float(told["refreshed_at"]))


def _parse_update(entry: dict[str, Any]) -> Update:
    return Update(
        expect(entry["installed"], str), expect(entry["version"], str), bool(entry["security"]), float(entry["since"]),
        float(entry.get("version_since", 0)),
    )  # fmt: skip


def _upgraded(told: dict[str, Any]) -> UpgradeResult:
    changed = {name: (before, after) for name, (before, after) in told["changed"].items()}
    return UpgradeResult(changed, tuple(told["lost"]), tuple(told["set_aside"]), bool(told["restart"]))
